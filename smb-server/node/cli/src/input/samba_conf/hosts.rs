//! `hosts allow` and `hosts deny` as one list of networks.

use std::net::{IpAddr, Ipv4Addr};

use super::syntax::{Settings, is_one_of, words};

/// The setting that cannot be taken over, and why.
type Refusal = (&'static str, String);
/// An address and the length of its prefix.
type Network = (IpAddr, u32);

/// The networks from which clients reach a share, as ADDRESS/BITS; empty: all. Samba asks the
/// global lists when a client connects, and those of the share after them.
pub(super) fn allowed(global: &Settings, share: &Settings) -> Result<Vec<String>, Refusal> {
    let list = |settings: &Settings, key: &str| settings.get(key).map(|value| words(value));
    let of_server = |key| list(global, key).unwrap_or_default();
    let of_share = |key| list(share, key).unwrap_or_else(|| of_server(key));
    let outer = networks(&of_server("hostsallow"), &of_server("hostsdeny"))?;
    let inner = networks(&of_share("hostsallow"), &of_share("hostsdeny"))?;
    let mut both = Vec::new();
    for (these, others) in [(&inner, &outer), (&outer, &inner)] {
        for network in these {
            let is_in_both = others.is_empty() || others.iter().any(|o| contains(*o, *network));
            if is_in_both && !both.contains(network) {
                both.push(*network);
            }
        }
    }
    if both.is_empty() && !inner.is_empty() {
        let because = "none of its networks is among those of [global]: no client reaches it";
        return Err(("hostsallow", because.to_owned()));
    }
    let written = |(address, bits): Network| format!("{address}/{bits}");
    Ok(both.into_iter().map(written).collect())
}

/// Empty: all.
fn networks(allow: &[String], deny: &[String]) -> Result<Vec<Network>, Refusal> {
    let is_all = |list: &[String], words| matches!(list, [only] if is_one_of(only, words));
    if is_all(allow, &["ALL"]) {
        return Ok(Vec::new());
    }
    // To deny all but the allowed ones is what a list of allowed ones means here.
    let denies_the_rest = !allow.is_empty() && is_all(deny, &["ALL", "0.0.0.0/0"]);
    if !deny.is_empty() && !denies_the_rest {
        let because = format!(
            "{:?} cannot be imported, and the share would admit more clients without it: list the \
             networks that may connect in `hosts allow` instead",
            deny.join(" ")
        );
        return Err(("hostsdeny", because));
    }
    let read = |word: &String| {
        let because = || format!("{word} is not a network: write addresses, like 192.0.2.0/24");
        network(word).ok_or_else(|| ("hostsallow", because()))
    };
    allow.iter().map(read).collect()
}

fn contains((outer, outer_bits): Network, (inner, inner_bits): Network) -> bool {
    let same_bits = match (outer, inner) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    outer_bits <= inner_bits.min(same_bits)
}

/// `192.168.1.`, `192.168.0.0/255.255.0.0`, `192.168.0.0/16` or an address.
fn network(word: &str) -> Option<Network> {
    if word.eq_ignore_ascii_case("localhost") {
        return Some((Ipv4Addr::LOCALHOST.into(), 32));
    }
    if let Some(begun) = word.strip_suffix('.') {
        let count = begun.split('.').count();
        let address: Ipv4Addr = format!("{begun}{}", ".0".repeat(4_usize.checked_sub(count)?))
            .parse()
            .ok()?;
        return Some((address.into(), u32::try_from(count * 8).ok()?));
    }
    let (address, bits) = word
        .split_once('/')
        .map_or((word, None), |(a, b)| (a, Some(b)));
    let address: IpAddr = address.parse().ok()?;
    let most = if address.is_ipv4() { 32 } else { 128 };
    let bits = match bits {
        None => most,
        Some(bits) => match bits.parse::<Ipv4Addr>() {
            Ok(mask) => {
                let mask = u32::from(mask);
                (mask.leading_ones() + mask.trailing_zeros() == 32)
                    .then_some(mask.leading_ones())?
            }
            Err(_) => bits.parse().ok().filter(|bits| *bits <= most)?,
        },
    };
    Some((address, bits))
}
