//! What the interfaces about accounts have in common: counted names, SIDs, and enumerations.

use std::fmt;

use super::{Ndr, NdrError, NdrReader, NdrWriter};
use crate::syntax::TransferSyntax;

/// A number of an enumeration: 16 bits in NDR 2.0, 32 in NDR64.
// MS-RPCE 2.2.5.2
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct WireEnum(pub u16);

impl Ndr for WireEnum {
    const BYTES_MIN: usize = 2;

    fn alignment(syntax: TransferSyntax) -> usize {
        match syntax {
            TransferSyntax::Ndr20 => 2,
            TransferSyntax::Ndr64 => 4,
        }
    }

    fn encode(&self, out: &mut NdrWriter) {
        match out.syntax() {
            TransferSyntax::Ndr20 => out.u16(self.0),
            TransferSyntax::Ndr64 => out.u32(self.0.into()),
        }
    }

    fn decode(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        self.0 = match reader.syntax() {
            TransferSyntax::Ndr20 => reader.u16()?,
            TransferSyntax::Ndr64 => u16::try_from(reader.u32()?)
                .map_err(|_| NdrError("an enumeration beyond 16 bits"))?,
        };
        Ok(())
    }
}

/// RPC_UNICODE_STRING: its length in bytes, what there is room for, and a pointer to that many
/// characters, without a NUL. `ROOM` characters more than the text has are said to fit.
// MS-DTYP 2.3.10
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CountedText<const ROOM: usize = 0>(pub String);

impl<const ROOM: usize> CountedText<ROOM> {
    fn units(&self) -> Vec<u16> {
        // What does not fit into 16 bits of bytes is cut.
        self.0
            .encode_utf16()
            .take(usize::from(u16::MAX / 2) - ROOM)
            .collect()
    }
}

impl<const ROOM: usize> Ndr for CountedText<ROOM> {
    const BYTES_MIN: usize = 8;

    fn alignment(syntax: TransferSyntax) -> usize {
        syntax.pointer_bytes()
    }

    fn encode(&self, out: &mut NdrWriter) {
        out.align(Self::alignment(out.syntax()));
        let units = self.units().len();
        for units in [units, units + ROOM] {
            out.u16(u16::try_from(units * 2).expect("cut to fit"));
        }
        out.pointer(true);
    }

    fn encode_deferred(&self, out: &mut NdrWriter) {
        let units = self.units();
        out.length(units.len() + ROOM);
        out.length(0);
        out.length(units.len());
        for unit in units {
            out.u16(unit);
        }
    }

    fn decode(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        reader.align(Self::alignment(reader.syntax()))?;
        reader.u16()?;
        reader.u16()?;
        // Remembered until its target is read: no name begins with a NUL.
        self.0 = if reader.pointer()? { "\0" } else { "" }.to_owned();
        Ok(())
    }

    fn decode_deferred(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        if self.0 == "\0" {
            self.0 = reader.wide_string()?;
        }
        Ok(())
    }
}

/// STRING: its length in bytes, what there is room for, and a pointer to that many bytes.
// MS-NRPC 2.2.1.1.2
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CountedBytes(pub Vec<u8>);

impl CountedBytes {
    /// What does not fit into 16 bits is cut.
    fn fitting(&self) -> &[u8] {
        &self.0[..self.0.len().min(u16::MAX.into())]
    }
}

impl Ndr for CountedBytes {
    const BYTES_MIN: usize = 8;

    fn alignment(syntax: TransferSyntax) -> usize {
        syntax.pointer_bytes()
    }

    fn encode(&self, out: &mut NdrWriter) {
        out.align(Self::alignment(out.syntax()));
        let length = u16::try_from(self.fitting().len()).expect("cut to fit");
        out.u16(length);
        out.u16(length);
        out.pointer(true);
    }

    fn encode_deferred(&self, out: &mut NdrWriter) {
        let bytes = self.fitting();
        out.length(bytes.len());
        out.length(0);
        out.length(bytes.len());
        out.bytes(bytes);
    }

    fn decode(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        reader.align(Self::alignment(reader.syntax()))?;
        reader.u16()?;
        reader.u16()?;
        // Remembered until its target is read.
        self.0 = vec![0; usize::from(reader.pointer()?)];
        Ok(())
    }

    fn decode_deferred(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        if !self.0.is_empty() {
            reader.count(1)?;
            reader.length()?;
            let actual = reader.count(1)?;
            self.0 = reader.bytes(actual)?.to_vec();
        }
        Ok(())
    }
}

/// RPC_SID: a SID in its self-relative form, with the count of its numbers before it.
// MS-DTYP 2.4.2.3
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RpcSid(Vec<u8>);

/// Revision, count, identifier authority.
const SID_HEADER_BYTES: usize = 8;
const SUB_AUTHORITIES_MAX: u8 = 15;

impl RpcSid {
    /// A SID from its self-relative form (MS-DTYP 2.4.2.2); None for bytes that are none.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let count = bytes
            .get(1)
            .filter(|count| **count <= SUB_AUTHORITIES_MAX)?;
        let is_whole = bytes.len() == SID_HEADER_BYTES + 4 * usize::from(*count);
        (is_whole && bytes[0] == 1).then(|| Self(bytes.to_vec()))
    }

    /// Its self-relative form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    fn numbers(&self) -> impl DoubleEndedIterator<Item = u32> {
        let numbers = self.0.get(SID_HEADER_BYTES..).unwrap_or_default();
        let (numbers, _) = numbers.as_chunks();
        numbers.iter().map(|bytes| u32::from_le_bytes(*bytes))
    }

    /// Its last number: which account of its domain it is.
    pub fn last(&self) -> Option<u32> {
        self.numbers().next_back()
    }
}

impl fmt::Display for RpcSid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let authority = self.0.get(2..SID_HEADER_BYTES).unwrap_or_default();
        let authority = authority
            .iter()
            .fold(0u64, |sum, byte| sum << 8 | u64::from(*byte));
        write!(f, "S-1-{authority}")?;
        self.numbers().try_for_each(|number| write!(f, "-{number}"))
    }
}

impl Ndr for RpcSid {
    const BYTES_MIN: usize = 12;

    fn alignment(syntax: TransferSyntax) -> usize {
        syntax.pointer_bytes()
    }

    fn encode(&self, out: &mut NdrWriter) {
        out.length(self.numbers().count());
        out.bytes(&self.0);
    }

    fn decode(&mut self, reader: &mut NdrReader<'_>) -> Result<(), NdrError> {
        let count = reader.count(4)?;
        let bytes = reader.bytes(SID_HEADER_BYTES + 4 * count)?;
        *self = Self::from_bytes(bytes).ok_or(NdrError("a SID that is none"))?;
        Ok(())
    }
}
