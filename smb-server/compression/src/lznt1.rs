//! The decoder of LZNT1 (MS-XCA 2.5).

use crate::input::{Input, repeat};

const CHUNK_BYTES: usize = 4096;

pub(crate) fn decode(data: &[u8], out: &mut [u8]) -> Option<()> {
    let mut input = Input(data);
    let mut missing = 0;
    for chunk in out.chunks_mut(CHUNK_BYTES) {
        let header = input.u16().filter(|header| header & 0x7000 == 0x3000)?;
        let body = input.take(usize::from(header & 0xFFF) + 1)?;
        let length = if header & 0x8000 == 0 {
            chunk.get_mut(..body.len())?.copy_from_slice(body);
            body.len()
        } else {
            decode_chunk(Input(body), chunk)?
        };
        // A short chunk before another one is followed by zeros, which `out` has already.
        missing = chunk.len() - length;
    }
    (missing == 0 && matches!(input.0, [] | [0, 0, ..])).then_some(())
}

fn decode_chunk(mut input: Input<'_>, out: &mut [u8]) -> Option<usize> {
    let mut at = 0_usize;
    while let Some(flags) = input.u8() {
        for bit in 0..8 {
            if input.0.is_empty() {
                break;
            }
            if flags >> bit & 1 == 0 {
                *out.get_mut(at)? = input.u8()?;
                at += 1;
                continue;
            }
            // The distance has as many bits as it needs at this place, and at least four.
            let length_bits = 16 - at.next_power_of_two().ilog2().max(4);
            let token = usize::from(input.u16()?);
            let length = (token & ((1 << length_bits) - 1)) + 3;
            at = repeat(out, at, (token >> length_bits) + 1, length)?;
        }
    }
    Some(at)
}
