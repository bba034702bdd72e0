//! The frames by which neighbours learn at which machine an address is, byte by byte: ARP (RFC 826,
//! 5227) and neighbour discovery (RFC 4861). Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The address of a card.
pub(super) type Mac = [u8; 6];

const BROADCAST: Mac = [0xFF; 6];
const UNKNOWN: Mac = [0; 6];
const TYPE_ARP: [u8; 2] = [0x08, 0x06];
const TYPE_IPV6: [u8; 2] = [0x86, 0xDD];
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// The sender's entry replaces what a neighbour knows.
const OVERRIDE: u8 = 0x20;

/// Has all neighbours know that this card has the address now.
#[must_use]
pub(super) fn announcements(address: IpAddr, own: Mac) -> Vec<Vec<u8>> {
    match address {
        // Some update from requests only, some from replies only.
        IpAddr::V4(v4) => vec![
            arp(ARP_REQUEST, own, v4, (UNKNOWN, v4)),
            // A reply counts as gratuitous when both ends are the same.
            arp(ARP_REPLY, own, v4, (own, v4)),
        ],
        IpAddr::V6(v6) => {
            let all_nodes = Ipv6Addr::new(0xFF02, 0, 0, 0, 0, 0, 0, 1);
            vec![neighbour(ADVERTISEMENT, own, v6, all_nodes, v6)]
        }
    }
}

/// Asks whether another machine has the address.
#[must_use]
pub(super) fn probe(address: IpAddr, own: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => arp(ARP_REQUEST, own, Ipv4Addr::UNSPECIFIED, (UNKNOWN, v4)),
        IpAddr::V6(v6) => {
            let [.., a, b, c] = v6.octets();
            let solicited = Ipv6Addr::from([0xFF, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xFF, a, b, c]);
            neighbour(SOLICITATION, own, Ipv6Addr::UNSPECIFIED, solicited, v6)
        }
    }
}

/// The card of the other machine that says with this frame that it has the address.
#[must_use]
pub(super) fn owner(frame: &[u8], address: IpAddr, own: Mac) -> Option<Mac> {
    let kind = frame.get(12..14)?;
    let sender: Mac = frame.get(6..12)?.try_into().ok()?;
    let says_so = match address {
        // Whatever is asked or answered: its sender has the address that it names as its own.
        IpAddr::V4(v4) => kind == TYPE_ARP && frame.get(28..32)? == v4.octets(),
        IpAddr::V6(v6) => {
            kind == TYPE_IPV6
                && frame.get(20) == Some(&ICMPV6)
                && frame.get(54) == Some(&ADVERTISEMENT)
                && frame.get(62..78)? == v6.octets()
        }
    };
    (says_so && sender != own).then_some(sender)
}

fn arp(operation: u8, own: Mac, sender: Ipv4Addr, target: (Mac, Ipv4Addr)) -> Vec<u8> {
    [
        &BROADCAST[..],
        &own,
        &TYPE_ARP,
        // Ethernet, IPv4, and the lengths of their addresses.
        &[0, 1, 8, 0, 6, 4, 0, operation],
        &own,
        &sender.octets(),
        &target.0,
        &target.1.octets(),
    ]
    .concat()
}

/// A solicitation or advertisement for `target`.
fn neighbour(kind: u8, own: Mac, from: Ipv6Addr, to: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
    let flags = if kind == ADVERTISEMENT { OVERRIDE } else { 0 };
    let mut message = vec![kind, 0, 0, 0, flags, 0, 0, 0];
    message.extend(target.octets());
    // One that comes from no address may not name its card.
    if !from.is_unspecified() {
        message.extend([2, 1]);
        message.extend(own);
    }
    let sum = checksum(from.into(), to.into(), ICMPV6, &message);
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let [.., a, b, c, d] = to.octets();
    let length = u16::try_from(message.len()).expect("a message has some bytes");
    let mut frame = [[0x33, 0x33, a, b, c, d], own].concat();
    frame.extend(TYPE_IPV6);
    frame.extend([0x60, 0, 0, 0]);
    frame.extend(length.to_be_bytes());
    frame.extend([ICMPV6, 255]);
    frame.extend(from.octets());
    frame.extend(to.octets());
    frame.extend(message);
    frame
}

/// The checksum of TCP and ICMPv6 over the addresses and the message (RFC 1071, RFC 8200 8.1).
#[must_use]
pub(super) fn checksum(from: IpAddr, to: IpAddr, protocol: u8, message: &[u8]) -> u16 {
    let octets = |address: IpAddr| match address {
        IpAddr::V4(v4) => v4.octets().to_vec(),
        IpAddr::V6(v6) => v6.octets().to_vec(),
    };
    let length = u32::try_from(message.len()).expect("a message has some bytes");
    let mut bytes = [octets(from), octets(to)].concat();
    bytes.extend(length.to_be_bytes());
    bytes.extend([0, 0, 0, protocol]);
    bytes.extend(message);
    let words = bytes.chunks(2).map(|pair| {
        let low = pair.get(1).copied().unwrap_or_default();
        u32::from(u16::from_be_bytes([pair[0], low]))
    });
    let mut sum: u32 = words.sum();
    while sum > 0xFFFF {
        sum = (sum >> 16) + (sum & 0xFFFF);
    }
    !u16::try_from(sum).expect("folded above")
}

/// A TCP segment that belongs to no connection any more: the client answers it, and what it
/// answers is reset.
#[must_use]
pub(super) fn stray_acknowledgement(from: (IpAddr, u16), to: (IpAddr, u16)) -> Vec<u8> {
    const TCP: u8 = 6;
    const WINDOW: u16 = 1024;
    let mut segment = [from.1.to_be_bytes(), to.1.to_be_bytes()].concat();
    // Sequence and acknowledgement number 0; five words long; ACK.
    segment.extend([0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x10]);
    segment.extend(WINDOW.to_be_bytes());
    segment.extend([0; 4]);
    let sum = checksum(from.0, to.0, TCP, &segment);
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    segment
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Mac = [2, 0, 0, 0, 0, 1];
    const OTHER: Mac = [2, 0, 0, 0, 0, 2];

    #[test]
    fn an_arp_announcement_has_the_bytes_of_the_standard() {
        let all = announcements("192.0.2.7".parse().unwrap(), OWN);
        let request = [
            "ffffffffffff",
            "020000000001",
            "0806",
            "0001080006040001",
            "020000000001",
            "c0000207",
            "000000000000",
            "c0000207",
        ];
        assert_eq!(hex::encode(&all[0]), request.concat());
        assert_eq!((all.len(), all[1][21]), (2, ARP_REPLY));
    }

    #[test]
    fn whoever_has_an_address_is_found_by_its_answer() {
        for address in ["192.0.2.7", "2001:db8::7"] {
            let address: IpAddr = address.parse().unwrap();
            let answer = &announcements(address, OTHER)[0];
            assert_eq!(owner(answer, address, OWN), Some(OTHER));
            assert_eq!(owner(answer, address, OTHER), None, "its own");
            assert_eq!(
                owner(&probe(address, OTHER), address, OWN),
                None,
                "a question"
            );
            (0..answer.len()).for_each(|cut| _ = owner(&answer[..cut], address, OWN));
        }
    }

    /// A receiver adds everything up, the checksum included, and gets nothing.
    #[test]
    fn checksums_are_right() {
        let (from, to) = ("192.0.2.7".parse().unwrap(), "192.0.2.9".parse().unwrap());
        let segment = stray_acknowledgement((from, 445), (to, 40000));
        assert_eq!(checksum(from, to, 6, &segment), 0);
        let from: Ipv6Addr = "2001:db8::7".parse().unwrap();
        let frame = &announcements(from.into(), OWN)[0];
        let to = Ipv6Addr::from(<[u8; 16]>::try_from(&frame[38..54]).unwrap());
        assert_eq!(checksum(from.into(), to.into(), ICMPV6, &frame[54..]), 0);
    }
}
