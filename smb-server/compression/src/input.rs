//! What the decoders share: reading their input, and copying a match.

/// Bytes that are not read yet. Numbers are little-endian.
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        Some(u16::from_le_bytes(self.take(2)?.try_into().ok()?))
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        Some(u32::from_le_bytes(self.take(4)?.try_into().ok()?))
    }

    pub(crate) fn size(&mut self) -> Option<usize> {
        self.u32()?.try_into().ok()
    }

    /// The length of a match, less 3, whose shorter fields are all full and stand for `so_far`.
    // MS-XCA 2.2.4, 2.4.4
    pub(crate) fn long_length(&mut self, so_far: usize) -> Option<usize> {
        match self.u8()? {
            255 => match self.u16()? {
                0 => self.size(),
                length => Some(length.into()),
            }
            .filter(|length| *length >= so_far),
            more => Some(so_far + usize::from(more)),
        }
    }
}

/// Repeats `length` bytes from `distance` before `at`, and returns their end. They may overlap.
pub(crate) fn repeat(out: &mut [u8], at: usize, distance: usize, length: usize) -> Option<usize> {
    let from = at.checked_sub(distance).filter(|_| distance > 0)?;
    let end = at.checked_add(length).filter(|end| *end <= out.len())?;
    let mut at = at;
    while at < end {
        let count = (at - from).min(end - at);
        out.copy_within(from..from + count, at);
        at += count;
    }
    Some(end)
}
