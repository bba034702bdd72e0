//! Property: two clients never act on rights that exclude each other.
//!
//! A client that was cut off cannot know it, so what it believes is no violation: what the server
//! lets it do is. Times are of one clock. Knows nothing of connections.

/// A client that may count on no other client writing to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    /// Who; each handle with a cache of its own counts as a client.
    pub client: u32,
    /// When it heard that it has the right.
    pub from: u64,
    /// When it sent what gives the right up; None: never.
    pub to: Option<u64>,
}

/// A write, or a read beside cached writes, that the server acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Whose.
    pub client: u32,
    /// When it was sent.
    pub from: u64,
    /// When the answer came.
    pub to: u64,
}

/// The acknowledged accesses that were carried out while another client had the file for itself.
#[must_use]
pub fn check(holdings: &[Holding], accesses: &[Access]) -> Vec<(Holding, Access)> {
    let excludes = |holding: &Holding, write: &Access| {
        holding.client != write.client
            && write.from > holding.from
            && holding.to.is_none_or(|to| write.to < to)
    };
    holdings
        .iter()
        .flat_map(|holding| {
            accesses
                .iter()
                .filter(|write| excludes(holding, write))
                .map(|write| (*holding, *write))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_must_have_happened_within_is_a_violation() {
        let holding = Holding {
            client: 2,
            from: 100,
            to: Some(200),
        };
        let write = |client, from, to| Access { client, from, to };
        let good = [
            write(1, 90, 150),
            write(1, 150, 200),
            write(2, 120, 130),
            write(1, 201, 210),
        ];
        assert_eq!(check(&[holding], &good), []);
        let bad = write(1, 101, 199);
        assert_eq!(check(&[holding], &[bad]), [(holding, bad)]);
        let ever = Holding {
            to: None,
            ..holding
        };
        assert_eq!(check(&[ever], &good[3..]), [(ever, good[3])]);
    }
}
