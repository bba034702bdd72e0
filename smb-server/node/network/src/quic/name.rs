//! Decodes and compares the distinguished names in certificates, in every ASN.1 string type.

use unicode_normalization::UnicodeNormalization as _;
use x509_parser::{
    asn1_rs::{Any, Class, Tag},
    objects::{oid_registry, oid2abbrev},
    prelude::{AttributeTypeAndValue, X509Name},
};

/// In T.61 these bytes put an accent on the next letter. In Latin-1 they are letters.
const T61_ACCENTS: std::ops::RangeInclusive<u8> = 0xC1..=0xCF;

/// Tells whether a name has this common name. None: a common name cannot be decoded.
pub(super) fn has_common_name(name: &X509Name<'_>, wanted: &str) -> Option<bool> {
    let wanted = folded(wanted);
    name.iter_common_name().try_fold(false, |found, attribute| {
        Some(folded(&decode(attribute.attr_value())?) == wanted || found)
    })
}

/// The name as operators see it. A value that cannot be decoded is shown in hex (RFC 4514 2.4).
pub(super) fn display(name: &X509Name<'_>) -> String {
    let attribute = |it: &AttributeTypeAndValue<'_>| {
        let kind = oid2abbrev(it.attr_type(), oid_registry());
        let kind = kind.map_or_else(|_| format!("{:?}", it.attr_type()), str::to_owned);
        let value = decode(it.attr_value());
        let value = value.unwrap_or_else(|| format!("#{}", hex::encode(it.as_slice())));
        format!("{kind}={value}")
    };
    name.iter_attributes()
        .map(attribute)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Case, repeated spaces and the composition of accents do not count (RFC 5280 7.1).
fn folded(text: &str) -> String {
    let text = text.nfkc().collect::<String>().to_lowercase();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn decode(value: &Any<'_>) -> Option<String> {
    if value.class() != Class::Universal || value.header.is_constructed() {
        return None;
    }
    let bytes = value.data;
    let utf8 = || String::from_utf8(bytes.to_vec()).ok();
    let text = match value.tag() {
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::NumericString
        | Tag::VisibleString
        | Tag::GeneralString
        | Tag::GraphicString
        | Tag::VideotexString => utf8(),
        // Authorities write UTF-8 or Latin-1 there.
        Tag::T61String => utf8().or_else(|| {
            let latin1 = |byte: &u8| (!T61_ACCENTS.contains(byte)).then_some(char::from(*byte));
            bytes.iter().map(latin1).collect()
        }),
        Tag::BmpString => char::decode_utf16(units(bytes)?.map(u16::from_be_bytes))
            .map(Result::ok)
            .collect(),
        Tag::UniversalString => units(bytes)?
            .map(u32::from_be_bytes)
            .map(char::from_u32)
            .collect(),
        _ => None,
    };
    // An escape switches the character set, and tools show neither a NUL nor a byte order mark.
    text.filter(|text| !text.contains(|it: char| it.is_control() || it == '\u{FEFF}'))
}

fn units<const N: usize>(bytes: &[u8]) -> Option<impl Iterator<Item = [u8; N]>> {
    let (units, rest) = bytes.as_chunks();
    rest.is_empty().then(|| units.iter().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_decoded_exactly_or_not_at_all() {
        for (tag, bytes, expected) in [
            (Tag::T61String, &b"B\xFCro"[..], Some("Büro")),
            (Tag::T61String, b"B\xC3\xBCro", Some("Büro")),
            (Tag::VisibleString, b"Office", Some("Office")),
            (Tag::T61String, b"B\xC8uro", None),
            (Tag::GeneralString, b"\x1B(BOffice", None),
            (Tag::Utf8String, b"B\xFCro", None),
            (Tag::BmpString, b"\0B\0", None),
            (Tag::BmpString, b"\xD8\0", None),
            (Tag::UniversalString, b"\0\x11\0\0", None),
            (Tag::OctetString, b"Office", None),
        ] {
            let value = Any::from_tag_and_data(tag, bytes);
            assert_eq!(decode(&value).as_deref(), expected, "{value:?}");
        }
    }
}
