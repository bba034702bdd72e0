//! What NEGOTIATE agrees on (MS-SMB2 2.2.3.1.3, 3.3.5.4).

/// SMB2_COMPRESSION_CAPABILITIES_FLAG_CHAINED.
const CHAINED: u32 = 1;

/// An algorithm, with its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Algorithm {
    /// LZNT1; only decoded.
    Lznt1 = 1,
    /// Plain LZ77.
    Lz77 = 2,
    /// LZ77+Huffman; only decoded.
    Lz77Huffman = 3,
    /// Pattern_V1: a run of one byte, only in chains.
    Pattern = 4,
    /// The block format of LZ4.
    Lz4 = 5,
}

impl Algorithm {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Lznt1,
        Self::Lz77,
        Self::Lz77Huffman,
        Self::Pattern,
        Self::Lz4,
    ];

    /// None for an unknown number, and for NONE.
    #[must_use]
    pub fn from_wire(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|known| *known as u16 == number)
    }

    const fn has_encoder(self) -> bool {
        matches!(self, Self::Lz77 | Self::Lz4)
    }
}

/// The algorithms of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agreement {
    /// In the client's order of preference; never empty.
    pub(crate) algorithms: Vec<Algorithm>,
    pub(crate) is_chained: bool,
}

impl Agreement {
    /// What a server answers to a context, and what a client makes of the answer. None: there is
    /// no common algorithm.
    #[must_use]
    pub fn of(flags: u32, offered: &[u16]) -> Option<Self> {
        let is_chained = flags & CHAINED != 0;
        let mut algorithms = Vec::new();
        for algorithm in offered.iter().copied().filter_map(Algorithm::from_wire) {
            if !algorithms.contains(&algorithm) && (is_chained || algorithm != Algorithm::Pattern) {
                algorithms.push(algorithm);
            }
        }
        if !is_chained {
            // A client that cannot chain expects one algorithm.
            algorithms.sort_by_key(|algorithm| !algorithm.has_encoder());
            algorithms.truncate(1);
        }
        (!algorithms.is_empty()).then_some(Self {
            algorithms,
            is_chained,
        })
    }

    /// The flags and the algorithms of the negotiate context.
    #[must_use]
    pub fn to_wire(&self) -> (u32, Vec<u16>) {
        let numbers = self.algorithms.iter().map(|algorithm| *algorithm as u16);
        (u32::from(self.is_chained) * CHAINED, numbers.collect())
    }

    pub(crate) fn encoder(&self) -> Option<Algorithm> {
        self.algorithms.iter().copied().find(|a| a.has_encoder())
    }
}
