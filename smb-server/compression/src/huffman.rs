//! The decoder of LZ77+Huffman (MS-XCA 2.2).

use crate::input::{Input, repeat};

const BLOCK_BYTES: usize = 65_536;
const CODE_BITS_MAX: u32 = 15;
const SYMBOLS: u16 = 512;

/// The bits of a block. Bytes of long lengths lie between its words.
struct Bits {
    next: u32,
    /// Valid bits of `next`; at least 16.
    count: u32,
}

impl Bits {
    fn take(&mut self, count: u32, input: &mut Input<'_>) -> Option<usize> {
        let value = self.next.checked_shr(32 - count).unwrap_or(0);
        self.next <<= count;
        self.count -= count;
        if self.count < 16 {
            self.next |= u32::from(input.u16()?) << (16 - self.count);
            self.count += 16;
        }
        Some(value as usize)
    }
}

/// The symbol and its length for each value of the next 15 bits.
fn read_table(lengths: &[u8], table: &mut Vec<(u16, u8)>) -> Option<()> {
    table.clear();
    for length in 1..=CODE_BITS_MAX as u8 {
        for symbol in 0..SYMBOLS {
            if lengths[usize::from(symbol / 2)] >> (symbol % 2 * 4) & 15 == length {
                let end = table.len() + (1 << (CODE_BITS_MAX - u32::from(length)));
                if end > 1 << CODE_BITS_MAX {
                    return None;
                }
                table.resize(end, (symbol, length));
            }
        }
    }
    Some(())
}

pub(crate) fn decode(data: &[u8], out: &mut [u8]) -> Option<()> {
    let (mut input, mut table, mut at) = (Input(data), Vec::new(), 0);
    while at < out.len() {
        read_table(input.take(usize::from(SYMBOLS / 2))?, &mut table)?;
        let mut bits = Bits {
            next: u32::from(input.u16()?) << 16 | u32::from(input.u16()?),
            count: 32,
        };
        let block_end = (at + BLOCK_BYTES).min(out.len());
        while at < block_end {
            let (symbol, code_bits) = *table.get((bits.next >> (32 - CODE_BITS_MAX)) as usize)?;
            bits.take(code_bits.into(), &mut input)?;
            if let Ok(literal) = u8::try_from(symbol) {
                out[at] = literal;
                at += 1;
                continue;
            }
            let length = match usize::from(symbol & 15) {
                15 => input.long_length(15)?,
                short => short,
            };
            let distance_bits = u32::from(symbol >> 4 & 15);
            let distance = (1 << distance_bits) + bits.take(distance_bits, &mut input)?;
            at = repeat(out, at, distance, length.checked_add(3)?)?;
        }
    }
    Some(())
}
