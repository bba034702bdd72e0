//! Plain LZ77 (MS-XCA 2.3, 2.4).

use crate::input::{Input, repeat};

const DISTANCE_MAX: usize = 8192;
/// Longer matches need a length of 32 bits, which older decoders lack.
const LENGTH_MAX: usize = 65_535;
const HASH_BITS: u32 = 13;

pub(crate) fn decode(data: &[u8], out: &mut [u8]) -> Option<()> {
    let mut input = Input(data);
    let (mut at, mut flags, mut flags_left, mut spare_nibble) = (0, 0, 0, None);
    while at < out.len() {
        if flags_left == 0 {
            (flags, flags_left) = (input.u32()?, 32);
        }
        flags_left -= 1;
        if flags >> flags_left & 1 == 0 {
            out[at] = input.u8()?;
            at += 1;
            continue;
        }
        let token = usize::from(input.u16()?);
        let mut length = token & 7;
        if length == 7 {
            // Two matches share a byte.
            length += usize::from(match spare_nibble.take() {
                Some(nibble) => nibble,
                None => {
                    let byte = input.u8()?;
                    spare_nibble = Some(byte >> 4);
                    byte & 15
                }
            });
        }
        if length == 22 {
            length = input.long_length(22)?;
        }
        at = repeat(out, at, (token >> 3) + 1, length.checked_add(3)?)?;
    }
    // An encoder may have begun another word of flags.
    (input.0.is_empty() || (flags_left == 0 && input.0.len() == 4)).then_some(())
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    flags_at: usize,
    flags: u32,
    flag_count: usize,
    /// The byte whose upper half is free for the next long match.
    nibble_at: Option<usize>,
}

impl Writer<'_> {
    fn begin_flags(&mut self) {
        (self.flags_at, self.flags, self.flag_count) = (self.out.len(), 0, 0);
        self.out.extend([0; 4]);
    }

    fn store_flags(&mut self) {
        self.out[self.flags_at..][..4].copy_from_slice(&self.flags.to_le_bytes());
    }

    fn counted(&mut self, items: usize) {
        self.flag_count += items;
        if self.flag_count == 32 {
            self.store_flags();
            self.begin_flags();
        }
    }

    fn literals(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(32 - self.flag_count));
            self.out.extend_from_slice(now);
            self.counted(now.len());
            bytes = later;
        }
    }

    fn repetition(&mut self, distance: usize, length: usize) {
        let length = length - 3;
        let token = ((distance - 1) << 3 | length.min(7)) as u16;
        self.out.extend(token.to_le_bytes());
        if length >= 7 {
            let nibble = (length - 7).min(15) as u8;
            if let Some(at) = self.nibble_at.take() {
                self.out[at] |= nibble << 4;
            } else {
                self.nibble_at = Some(self.out.len());
                self.out.push(nibble);
            }
        }
        if length >= 22 {
            self.out.push((length - 22).min(255) as u8);
        }
        if length >= 22 + 255 {
            self.out.extend((length as u16).to_le_bytes());
        }
        self.flags |= 1 << (31 - self.flag_count);
        self.counted(1);
    }
}

/// Takes the first match that a hash table finds, and searches less often where it finds none.
pub(crate) fn encode(data: &[u8], out: &mut Vec<u8>) {
    let mut writer = Writer {
        out,
        flags_at: 0,
        flags: 0,
        flag_count: 0,
        nibble_at: None,
    };
    writer.begin_flags();
    let mut last_seen = vec![0_u32; 1 << HASH_BITS];
    let (mut at, mut written) = (0, 0);
    while let Some(word) = data.get(at..).and_then(<[u8]>::first_chunk::<4>) {
        let hash = u32::from_le_bytes(*word).wrapping_mul(2_654_435_761) >> (32 - HASH_BITS);
        let from = std::mem::replace(&mut last_seen[hash as usize], at as u32) as usize;
        if !(1..=DISTANCE_MAX).contains(&(at - from)) || !data[from..].starts_with(word) {
            at += 1 + ((at - written) >> 6).min(63);
            continue;
        }
        let pairs = data[from..].iter().zip(&data[at..]).take(LENGTH_MAX);
        let length = pairs.take_while(|(earlier, now)| earlier == now).count();
        writer.literals(&data[written..at]);
        writer.repetition(at - from, length);
        at += length;
        written = at;
    }
    writer.literals(&data[written..]);
    writer.flags |= u32::MAX >> writer.flag_count;
    writer.store_flags();
}
