//! Words of the command line: `[ID@]HOST:PORT`, `NAME[=DIR][,ca][,scaleout][,encrypt]`.

use std::{net::SocketAddrV4, path::PathBuf};

use admin_api::shares::UnknownPreset;
use serde::{Deserialize, Serialize};

/// Why an argument on the command line is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidArgument {
    /// It is not the address of an admin API.
    #[error(
        "write [ID@]HOST:PORT, like 192.0.2.11:8450, 2@files.example.com:8450 or [2001:db8::11]:8450"
    )]
    NodeAddress,
    /// A share has this unknown option.
    #[error(
        "{0:?} is not a share option: valid options are ca, scaleout, \
                         encrypt and for=USE"
    )]
    ShareOption(String),
    /// A share's directory is empty.
    #[error("the directory after = is empty")]
    NoDirectory,
    /// A share's name is empty.
    #[error("the share has no name: write NAME[=DIR][,ca][,scaleout][,encrypt]")]
    NoShareName,
    /// A scale-out share is not continuously available.
    #[error("scaleout needs ca: write NAME,ca,scaleout")]
    ScaleoutWithoutCa,
    /// A share has an unknown use.
    #[error(transparent)]
    Preset(#[from] UnknownPreset),
    /// It is not an address to listen on.
    #[error("write one IPv4 address of this machine, as `ip address` lists it")]
    ListenAddress,
    /// It is not an address with a prefix length.
    #[error("write ADDRESS/PREFIX, like 192.0.2.100/24 or 2001:db8::100/64")]
    FloatingIp,
    /// It is none of these names of nodes.
    #[error("no node has that name; the nodes are {0}")]
    NodeName(String),
}

/// `--node [ID@]HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// Required node id.
    pub id: Option<u64>,
    /// Host name or address; IPv6 without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl NodeAddress {
    /// As `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

impl std::str::FromStr for NodeAddress {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<Self, InvalidArgument> {
        let bad = || InvalidArgument::NodeAddress;
        let (id, rest) = match text.split_once('@') {
            Some((id, rest)) => (Some(id.parse().map_err(|_| bad())?), rest),
            None => (None, text),
        };
        let (host, port) = rest.rsplit_once(':').ok_or_else(bad)?;
        let bare = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host = bare.unwrap_or(host);
        if host.is_empty() || (bare.is_none() && host.contains(':')) {
            return Err(bad());
        }
        Ok(Self {
            id,
            host: host.to_owned(),
            port: port.parse().map_err(|_| bad())?,
        })
    }
}

/// `--share NAME[=DIR][,ca][,scaleout][,encrypt]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareArg {
    /// The name.
    pub name: String,
    /// The directory on every node; None: the program chooses.
    pub dir: Option<PathBuf>,
    /// Continuously available.
    pub ca: bool,
    /// Announced as scale-out.
    pub scaleout: bool,
    /// Sessions must encrypt.
    pub encrypt: bool,
    /// `for=USE`: further options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preset: Option<admin_api::shares::Preset>,
}

impl std::str::FromStr for ShareArg {
    type Err = InvalidArgument;

    /// A directory's name may have commas in it: what follows it and is an option belongs to the
    /// share, the rest to the name. One that ends like an option gets a slash behind it.
    fn from_str(text: &str) -> Result<Self, InvalidArgument> {
        let (name, rest) = match text.split_once('=') {
            Some((name, rest)) if !name.contains(',') => (name, Some(rest)),
            Some(_) | None => (text, None),
        };
        let mut share = Self {
            name: String::new(),
            dir: None,
            ca: false,
            scaleout: false,
            encrypt: false,
            preset: None,
        };
        let mut kept = rest.unwrap_or(name);
        while let Some((before, option)) = kept.rsplit_once(',') {
            match option {
                "ca" => share.ca = true,
                "scaleout" => share.scaleout = true,
                "encrypt" => share.encrypt = true,
                _ if let Some(name) = option.strip_prefix("for=") => {
                    share.preset = Some(name.parse()?)
                }
                _ if rest.is_some() => break,
                other => {
                    return Err(InvalidArgument::ShareOption(other.to_owned()));
                }
            }
            kept = before;
        }
        match rest {
            Some(_) if kept.is_empty() => return Err(InvalidArgument::NoDirectory),
            Some(_) => (share.name, share.dir) = (name.to_owned(), Some(PathBuf::from(kept))),
            None => kept.clone_into(&mut share.name),
        }
        if share.name.is_empty() {
            return Err(InvalidArgument::NoShareName);
        }
        if let Some(options) = share.preset.map(admin_api::shares::Preset::options) {
            share.ca |= options.ca == Some(true);
            share.scaleout |= options.scaleout == Some(true);
        }
        if share.scaleout && !share.ca {
            return Err(InvalidArgument::ScaleoutWithoutCa);
        }
        Ok(share)
    }
}

/// Parses the value of `--listen`.
pub(crate) fn listen_address(text: &str) -> Result<SocketAddrV4, InvalidArgument> {
    let address = (text.parse()).or_else(|_| text.parse().map(|ip| SocketAddrV4::new(ip, 445)));
    (address.ok())
        .filter(|it| {
            !(it.ip().is_unspecified() || it.ip().is_multicast() || it.ip().is_broadcast())
        })
        .ok_or(InvalidArgument::ListenAddress)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::config::addresses::smb_address;

    #[test]
    fn nodes() {
        let node = |id, host: &str| {
            Ok(NodeAddress {
                id,
                host: host.to_owned(),
                port: 8450,
            })
        };
        assert_eq!("192.0.2.11:8450".parse(), node(None, "192.0.2.11"));
        assert_eq!(
            "2@files.example.com:8450".parse(),
            node(Some(2), "files.example.com")
        );
        assert_eq!("[2001:db8::11]:8450".parse(), node(None, "2001:db8::11"));
        assert_eq!(
            "[2001:db8::11]:8450"
                .parse::<NodeAddress>()
                .unwrap()
                .address(),
            "[2001:db8::11]:8450"
        );
        for bad in [
            "",
            "host",
            "host:",
            ":8450",
            "x@host:8450",
            "2001:db8::11:8450",
            "host:99999",
        ] {
            assert!(bad.parse::<NodeAddress>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn an_address_that_is_none_is_answered_with_one() {
        let good = "192.0.2.1:445".parse().unwrap();
        assert_eq!(smb_address(" 192.0.2.1:445 "), Ok(good));
        for (bad, words) in [
            ("192.0.2.1", "has no port: write 192.0.2.1:445"),
            ("192.0.2.1:", "has an invalid port"),
            ("192.0.2.1:99999", "from 1 to 65535"),
            ("2001:db8::1", "[2001:db8::11]:445"),
            ("fs1.invalid:445", "is a host name"),
            ("fs1.invalid", "`getent ahosts fs1.invalid`"),
            (":445", "like 192.0.2.11:445"),
            ("", "like 192.0.2.11:445"),
            ("tcp://192.0.2.1:445", "like 192.0.2.11:445"),
        ] {
            let because = smb_address(bad).unwrap_err().to_string();
            assert!(because.contains(words), "{bad:?}: {because}");
        }
    }

    #[test]
    fn shares() {
        let share: ShareArg = "vm=/srv/vm,ca,scaleout".parse().unwrap();
        assert_eq!(
            (share.name.as_str(), share.dir, share.ca, share.scaleout),
            ("vm", Some("/srv/vm".into()), true, true)
        );
        for bad in ["", "=x", "a=", "a=,ca", "a,b", "a,scaleout", ",ca"] {
            assert!(bad.parse::<ShareArg>().is_err(), "{bad:?}");
        }
        for (text, dir, ca) in [
            ("a=/srv/Smith, Jones & Co", "/srv/Smith, Jones & Co", false),
            ("a=/srv/x,y,ca,encrypt", "/srv/x,y", true),
            ("a=/srv/x,ca/", "/srv/x,ca/", false),
            ("a=/srv/x=y,ca", "/srv/x=y", true),
        ] {
            let share: ShareArg = text.parse().unwrap();
            assert_eq!((share.dir, share.ca), (Some(dir.into()), ca), "{text}");
        }
    }
}
