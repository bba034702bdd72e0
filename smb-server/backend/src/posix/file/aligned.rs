//! Reads into memory that begins at a page.
//!
//! A FUSE request has at most 256 pages. A direct read of 1 MiB into other memory touches 257, and
//! takes two round trips to the storage.

use crate::Result;

/// Shorter reads gain nothing.
pub(super) const FROM_BYTES: usize = 1 << 20;

/// Appends the bytes that `read` puts into an aligned buffer of `length` bytes, and counts them.
pub(super) fn read(
    out: &mut Vec<u8>,
    length: usize,
    read: impl FnOnce(&mut [u8]) -> Result<usize>,
) -> Result<usize> {
    let (from, page) = (out.len(), rustix::param::page_size());
    out.reserve_exact(length + page);
    let start = from + out.as_ptr_range().end.addr().wrapping_neg() % page;
    out.resize(start + length, 0);
    let result = read(&mut out[start..]);
    let count = result.as_ref().copied().unwrap_or_default();
    out.copy_within(start..start + count, from);
    out.truncate(from + count);
    result
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_short_read_follows_the_header_without_a_gap() {
        let mut out = b"header ".to_vec();
        let count = super::read(&mut out, 100, |buffer| {
            assert_eq!((buffer.as_ptr().addr() % 4096, buffer.len()), (0, 100));
            buffer[..4].copy_from_slice(b"data");
            Ok(4)
        });
        assert_eq!((count.unwrap(), &out[..]), (4, &b"header data"[..]));
    }
}
