//! Whole messages with their transform header, chained or not (MS-SMB2 2.2.42, 3.1.5.3).

use crate::{Agreement, Algorithm, Error, input::Input};

const PROTOCOL_ID: [u8; 4] = *b"\xFCSMB";
/// SMB2_COMPRESSION_FLAG_CHAINED.
const CHAINED: u16 = 1;
/// The number of an uncompressed payload.
const NONE: u16 = 0;
/// Clients chain a handful. Each may cost a Huffman table.
const PAYLOADS_MAX: usize = 256;
/// Less data are not worth the time.
const DATA_BYTES_MIN: usize = 4096;
/// A shorter run is left to the other algorithms.
const PATTERN_BYTES_MIN: usize = 64;
/// Data are sampled once in so many bytes before they are compressed as a whole.
const SAMPLE_DISTANCE: usize = 128 << 10;
const SAMPLE_BYTES: usize = 2048;
/// The search for unused space reads so many bytes at this distance. It is a prime, so that the
/// probes meet all parts of pages of any size.
const PROBE_DISTANCE: usize = 509;
const PROBE_BYTES: usize = 16;

impl Agreement {
    /// The length that [`Self::decompress`] allocates for a message. None: its header is corrupt.
    #[must_use]
    pub fn decompressed_length(message: &[u8]) -> Option<usize> {
        let mut input = Input(message.strip_prefix(&PROTOCOL_ID)?);
        let size = input.size()?;
        let (_, flags, offset) = payload_header(&mut input)?;
        size.checked_add(if flags & CHAINED == 0 { offset } else { 0 })
    }

    /// The message in a compressed one. Its size is compared with `bytes_max` before any memory is
    /// allocated.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn decompress(&self, message: &[u8], bytes_max: usize) -> Result<Vec<u8>, Error> {
        let mut input = Input(message.strip_prefix(&PROTOCOL_ID).ok_or(Error::Corrupt)?);
        let size = input.size().ok_or(Error::Corrupt)?;
        let payloads = input.0;
        let (number, flags, offset) = payload_header(&mut input).ok_or(Error::Corrupt)?;
        let whole = Self::decompressed_length(message).filter(|whole| *whole <= bytes_max);
        let mut out = Vec::with_capacity(whole.ok_or(Error::TooLong)?);
        if flags & CHAINED == 0 {
            out.extend_from_slice(input.take(offset).ok_or(Error::Corrupt)?);
            self.agreed(number)?.decode(input.0, size, &mut out)?;
        } else {
            self.decompress_chain(Input(payloads), size, &mut out)?;
        }
        Ok(out)
    }

    fn agreed(&self, number: u16) -> Result<Algorithm, Error> {
        let algorithm = Algorithm::from_wire(number).filter(|a| self.algorithms.contains(a));
        algorithm.ok_or(Error::NotNegotiated)
    }

    fn decompress_chain(
        &self,
        mut input: Input<'_>,
        size: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        if !self.is_chained {
            return Err(Error::NotNegotiated);
        }
        for _ in 0..PAYLOADS_MAX {
            let (number, _, length) = payload_header(&mut input).ok_or(Error::Corrupt)?;
            let mut payload = Input(input.take(length).ok_or(Error::Corrupt)?);
            let room = size - out.len();
            let fitting = |count: Option<usize>| count.filter(|n| *n <= room).ok_or(Error::Corrupt);
            if number == NONE {
                out.extend_from_slice(&payload.0[..fitting(Some(length))?]);
            } else if self.agreed(number)? == Algorithm::Pattern {
                let [byte, _, _, _, count @ ..] = payload.0 else {
                    return Err(Error::Corrupt);
                };
                out.resize(out.len() + fitting(Input(count).size())?, *byte);
            } else {
                let count = fitting(payload.size())?;
                self.agreed(number)?.decode(payload.0, count, out)?;
            }
            if input.0.is_empty() {
                return (out.len() == size).then_some(()).ok_or(Error::Corrupt);
            }
        }
        Err(Error::Corrupt)
    }

    /// Appends the compressed form of a message whose first `plain` bytes stay as they are. False,
    /// with `out` as before: that would save less than a sixteenth.
    pub fn compress(&self, message: &[u8], plain: usize, out: &mut Vec<u8>) -> bool {
        let parts = message.split_at_checked(plain);
        let Some((header, data)) = parts.filter(|(_, data)| data.len() >= DATA_BYTES_MIN) else {
            return false;
        };
        let has_patterns = self.is_chained && self.algorithms.contains(&Algorithm::Pattern);
        let counts = |run: usize| usize::from(has_patterns && run >= PATTERN_BYTES_MIN) * run;
        let (front, rest) = data.split_at(counts(run_of(data.iter())));
        let (middle, back) = rest.split_at(rest.len() - counts(run_of(rest.iter().rev())));
        let encoder = self
            .encoder()
            .filter(|encoder| has_unused_space(middle) || shrinks(*encoder, middle));
        let worthwhile = message.len() / 16;
        if encoder.is_none() && front.len() + back.len() < worthwhile {
            return false;
        }
        let start = out.len();
        out.extend(PROTOCOL_ID);
        if let Some(encoder) = encoder.filter(|_| !self.is_chained) {
            out.extend(size_field(data.len()));
            put_payload_header(out, encoder as u16, 0, header.len());
            out.extend_from_slice(header);
            encoder.encode(data, out);
        } else {
            out.extend(size_field(message.len()));
            put_payload_header(out, NONE, CHAINED, header.len());
            out.extend_from_slice(header);
            put_pattern(out, front);
            put_data(out, encoder, middle);
            put_pattern(out, back);
        }
        let is_smaller = out.len() - start + worthwhile < message.len();
        if !is_smaller {
            out.truncate(start);
        }
        is_smaller
    }
}

/// Algorithm, flags, and the length; without chaining the offset.
fn payload_header(input: &mut Input<'_>) -> Option<(u16, u16, usize)> {
    Some((input.u16()?, input.u16()?, input.size()?))
}

fn size_field(size: usize) -> [u8; 4] {
    let size = u32::try_from(size).expect("SMB2 messages are shorter than 16 MiB");
    size.to_le_bytes()
}

fn put_payload_header(out: &mut Vec<u8>, algorithm: u16, flags: u16, length: usize) {
    out.extend(algorithm.to_le_bytes());
    out.extend(flags.to_le_bytes());
    out.extend(size_field(length));
}

fn put_pattern(out: &mut Vec<u8>, run: &[u8]) {
    if let Some(byte) = run.first() {
        put_payload_header(out, Algorithm::Pattern as u16, 0, 8);
        out.extend([*byte, 0, 0, 0]);
        out.extend(size_field(run.len()));
    }
}

fn put_data(out: &mut Vec<u8>, encoder: Option<Algorithm>, data: &[u8]) {
    if data.is_empty() {
        return;
    }
    put_payload_header(out, encoder.map_or(NONE, |a| a as u16), 0, data.len());
    let Some(encoder) = encoder else {
        return out.extend_from_slice(data);
    };
    let start = out.len();
    out.extend(size_field(data.len()));
    encoder.encode(data, out);
    let length = size_field(out.len() - start);
    out[start - 4..start].copy_from_slice(&length);
}

/// How often the first byte stands at the start.
fn run_of<'a>(mut bytes: impl Iterator<Item = &'a u8>) -> usize {
    let first = bytes.next();
    first.map_or(0, |first| 1 + bytes.take_while(|b| *b == first).count())
}

/// Tells whether an eighth of the data seems to be runs of one byte, as between the rows and the
/// slot array of a database page.
fn has_unused_space(data: &[u8]) -> bool {
    let probes = data.as_chunks::<PROBE_DISTANCE>().0.iter();
    let all = probes.len();
    8 * probes
        .filter(|it| it[..PROBE_BYTES] == [it[0]; PROBE_BYTES])
        .count()
        > all
}

/// Tells whether any sample of the data shrinks by an eighth.
fn shrinks(encoder: Algorithm, data: &[u8]) -> bool {
    let mut out = Vec::new();
    data.chunks(SAMPLE_DISTANCE).any(|part| {
        let sample = &part[part.len().saturating_sub(SAMPLE_BYTES) / 2..];
        let sample = &sample[..sample.len().min(SAMPLE_BYTES)];
        out.clear();
        encoder.encode(sample, &mut out) && out.len() < sample.len() - sample.len() / 8
    })
}
