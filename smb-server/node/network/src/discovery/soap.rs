//! The messages by which Windows finds a computer: WS-Discovery (April 2005), the metadata of the
//! Devices Profile (February 2006), and MS-PBSD. Pure.

use roxmltree::{Document, Node};
use uuid::Uuid;

const SOAP: &str = "http://www.w3.org/2003/05/soap-envelope";
const ADDRESSING: &str = "http://schemas.xmlsoap.org/ws/2004/08/addressing";
const DISCOVERY: &str = "http://schemas.xmlsoap.org/ws/2005/04/discovery";
const PROFILE: &str = "http://schemas.xmlsoap.org/ws/2006/02/devprof";
const TRANSFER: &str = "http://schemas.xmlsoap.org/ws/2004/09/transfer";
const METADATA: &str = "http://schemas.xmlsoap.org/ws/2004/09/mex";
const PNPX: &str = "http://schemas.microsoft.com/windows/pnpx/2005/10";
const PUBLICATION: &str = "http://schemas.microsoft.com/windows/pub/2005/07";
/// The receiver of multicast messages.
const ALL: &str = "urn:schemas-xmlsoap-org:ws:2005:04:discovery";
/// Longest message: twice what the Devices Profile allows over UDP.
pub(super) const MESSAGE_BYTES_MAX: usize = 8192;
/// Tags of a request: bounds the depth of the parser's recursion.
const TAGS_MAX: usize = 128;

/// The cluster as one computer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Device {
    /// The same at every node.
    pub(super) id: Uuid,
    pub(super) name: String,
    /// `Workgroup:NAME` or `Domain:NAME`.
    pub(super) membership: String,
}

/// A message of the device; answers carry the id of their request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Hello,
    Bye,
    ProbeMatches(String),
    ResolveMatches(String),
    GetResponse(String),
}

/// Origin and order of a message.
pub(super) struct Stamp<'a> {
    pub(super) id: Uuid,
    /// Rises whenever a node begins to speak.
    pub(super) instance: u64,
    pub(super) number: u64,
    /// Where the metadata is.
    pub(super) url: &'a str,
}

impl Device {
    /// The answer to a request; None for nonsense, and for one that seeks another device.
    pub(super) fn answer_to(&self, request: &[u8]) -> Option<Message> {
        let request = str::from_utf8(request).ok()?.trim_end_matches('\0');
        if request.matches('<').count() > TAGS_MAX {
            return None;
        }
        let document = Document::parse(request).ok()?;
        let find = |within: &str, name: (&str, &str)| {
            let mut parts = document.root_element().children();
            let part = parts.find(|part| part.has_tag_name((SOAP, within)))?;
            part.descendants().find(|node| node.has_tag_name(name))
        };
        let id = text(find("Header", (ADDRESSING, "MessageID"))?).to_owned();
        match text(find("Header", (ADDRESSING, "Action"))?).rsplit_once('/')? {
            (DISCOVERY, "Probe") => {
                let scopes = find("Body", (DISCOVERY, "Scopes")).map_or("", text);
                let fits = find("Body", (DISCOVERY, "Types")).is_none_or(are_our_types);
                (fits && scopes.is_empty()).then_some(Message::ProbeMatches(id))
            }
            (DISCOVERY, "Resolve") => {
                let sought = Uuid::parse_str(text(find("Body", (ADDRESSING, "Address"))?));
                (sought == Ok(self.id)).then_some(Message::ResolveMatches(id))
            }
            (TRANSFER, "Get") => Some(Message::GetResponse(id)),
            _ => None,
        }
    }

    /// The text of a message.
    pub(super) fn encode(&self, message: &Message, stamp: &Stamp<'_>) -> String {
        let Stamp {
            id,
            instance,
            number,
            url,
        } = stamp;
        let described = [
            self.endpoint(),
            tag("wsd:Types", "wsdp:Device pub:Computer"),
            tag("wsd:XAddrs", url),
            tag("wsd:MetadataVersion", &instance.to_string()),
        ]
        .concat();
        let discovery = |action: &str, content: &str| {
            (
                format!("{DISCOVERY}/{action}"),
                tag(&format!("wsd:{action}"), content),
            )
        };
        let ((action, body), request) = match message {
            Message::Hello => (discovery("Hello", &described), None),
            Message::Bye => (discovery("Bye", &self.endpoint()), None),
            Message::ProbeMatches(request) => (
                discovery("ProbeMatches", &tag("wsd:ProbeMatch", &described)),
                Some(request),
            ),
            Message::ResolveMatches(request) => (
                discovery("ResolveMatches", &tag("wsd:ResolveMatch", &described)),
                Some(request),
            ),
            Message::GetResponse(request) => (
                (format!("{TRANSFER}/GetResponse"), self.metadata()),
                Some(request),
            ),
        };
        let to = request.map_or(ALL.to_owned(), |_| format!("{ADDRESSING}/role/anonymous"));
        let mut header = tag("wsa:To", &to) + &tag("wsa:Action", &action);
        header += &tag("wsa:MessageID", &id.urn().to_string());
        header.extend(request.map(|request| tag("wsa:RelatesTo", &escaped(request))));
        if !matches!(message, Message::GetResponse(_)) {
            header +=
                &format!("<wsd:AppSequence InstanceId=\"{instance}\" MessageNumber=\"{number}\"/>");
        }
        format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?><soap:Envelope xmlns:soap=\"{SOAP}\" \
             xmlns:wsa=\"{ADDRESSING}\" xmlns:wsd=\"{DISCOVERY}\" xmlns:wsdp=\"{PROFILE}\" \
             xmlns:pub=\"{PUBLICATION}\">{}{}</soap:Envelope>",
            tag("soap:Header", &header),
            tag("soap:Body", &body)
        )
    }

    fn endpoint(&self) -> String {
        tag(
            "wsa:EndpointReference",
            &tag("wsa:Address", &self.id.urn().to_string()),
        )
    }

    fn metadata(&self) -> String {
        let section = |name: &str, attributes: &str, content: &[String]| {
            format!(
                "<wsx:MetadataSection Dialect=\"{PROFILE}/{name}\">\
                 <wsdp:{name}{attributes}>{}</wsdp:{name}></wsx:MetadataSection>",
                content.concat()
            )
        };
        let device = [
            tag("wsdp:FriendlyName", &escaped(&self.name)),
            tag("wsdp:FirmwareVersion", "1"),
            tag("wsdp:SerialNumber", &self.id.to_string()),
        ];
        let model = [
            tag("wsdp:Manufacturer", "Holdfast"),
            tag("wsdp:ModelName", "Holdfast"),
            tag("pnpx:DeviceCategory", "Computers"),
        ];
        let host = [
            self.endpoint(),
            tag("wsdp:Types", "pub:Computer"),
            tag("wsdp:ServiceId", &self.id.urn().to_string()),
            tag(
                "pub:Computer",
                &escaped(&format!("{}/{}", self.name, self.membership)),
            ),
        ];
        let hosted = format!(" Type=\"{PROFILE}/host\"");
        format!(
            "<wsx:Metadata xmlns:wsx=\"{METADATA}\" xmlns:pnpx=\"{PNPX}\">{}{}{}</wsx:Metadata>",
            section("ThisDevice", "", &device),
            section("ThisModel", "", &model),
            section("Relationship", &hosted, &[tag("wsdp:Host", &host.concat())]),
        )
    }
}

/// Types are compared by namespace and name, whatever prefix the sender has chosen.
fn are_our_types(types: Node<'_, '_>) -> bool {
    text(types).split_whitespace().all(|name| {
        let (prefix, name) = name
            .split_once(':')
            .map_or((None, name), |(prefix, name)| (Some(prefix), name));
        matches!(
            (types.lookup_namespace_uri(prefix), name),
            (Some(PROFILE), "Device") | (Some(PUBLICATION), "Computer")
        )
    })
}

fn text<'a>(node: Node<'a, '_>) -> &'a str {
    node.text().unwrap_or_default().trim()
}

fn tag(name: &str, content: &str) -> String {
    format!("<{name}>{content}</{name}>")
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

#[cfg(test)]
#[path = "../../../../fuzz/entries/discovery.rs"]
mod fuzz_entry;

#[cfg(test)]
mod tests {
    use super::*;

    fn device() -> Device {
        Device {
            id: Uuid::from_u128(7),
            name: "FILES".to_owned(),
            membership: "Workgroup:R&D".to_owned(),
        }
    }

    fn request(action: &str, content: &str) -> Vec<u8> {
        format!(
            "<s:Envelope xmlns:s='{SOAP}' xmlns:a='{ADDRESSING}' xmlns='{DISCOVERY}' \
             xmlns:p='{PROFILE}'><s:Header><a:Action> {DISCOVERY}/{action} </a:Action>\
             <a:MessageID>x</a:MessageID></s:Header>\
             <s:Body><{action}>{content}</{action}></s:Body></s:Envelope>"
        )
        .into_bytes()
    }

    #[test]
    fn only_requests_for_this_device_are_answered() {
        let is_answered =
            |action, content: &str| device().answer_to(&request(action, content)).is_some();
        assert!(is_answered("Probe", "<Types>p:Device</Types>") && is_answered("Probe", ""));
        assert!(!is_answered("Probe", "<Types>p:Device p:Printer</Types>"));
        assert!(!is_answered("Probe", "<Types>a:Device</Types>"));
        assert!(!is_answered("Probe", "<Scopes>ldap:///ou=x</Scopes>"));
        let address = |id| tag("a:Address", &Uuid::from_u128(id).urn().to_string());
        assert!(is_answered("Resolve", &address(7)) && !is_answered("Resolve", &address(8)));
        assert!(!is_answered("Hello", &address(7)));
    }

    #[test]
    fn nonsense_gets_no_answer() {
        let whole = request("Probe", "");
        assert!((0..whole.len()).all(|cut| device().answer_to(&whole[..cut]).is_none()));
        assert_eq!(device().answer_to("<a>".repeat(2700).as_bytes()), None);
    }

    #[test]
    fn names_and_ids_stay_text() {
        let stamp = Stamp {
            id: Uuid::nil(),
            instance: 1,
            number: 1,
            url: "",
        };
        let answer = device().encode(&Message::GetResponse("<x>".to_owned()), &stamp);
        let answer = Document::parse(&answer).unwrap();
        let of = |name| {
            answer
                .descendants()
                .find(|node| node.has_tag_name(name))
                .map(text)
        };
        assert_eq!(of((ADDRESSING, "RelatesTo")), Some("<x>"));
        assert_eq!(of((PUBLICATION, "Computer")), Some("FILES/Workgroup:R&D"));
    }

    #[test]
    fn the_fuzz_corpus_passes() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/discovery");
        let files: Vec<_> = std::fs::read_dir(folder).unwrap().collect();
        assert!(!files.is_empty());
        for file in files {
            fuzz_entry::discovery(&std::fs::read(file.unwrap().path()).unwrap());
        }
    }
}
