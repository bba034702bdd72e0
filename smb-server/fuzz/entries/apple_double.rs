//! `._` files, which any user can save, for the fuzz target and for tests of smb-server. The parent
//! module provides the decoder.

use super::AppleDouble;

/// The input as a whole file, and as the start of a longer one. Every range lies within the file,
/// and the attributes together are no larger than the file.
pub(crate) fn apple_double(data: &[u8]) {
    for size in [data.len(), data.len() + 4096, usize::MAX] {
        let Some(found) = AppleDouble::decode(data, size) else {
            continue;
        };
        let values = || found.attributes.iter().map(|(_, value)| value);
        for part in values().chain([&found.resource_fork]) {
            assert!(part.start <= part.end && part.end <= size);
        }
        assert!(values().map(ExactSizeIterator::len).sum::<usize>() <= size);
        assert!(found.has_more || !found.has_comment);
    }
}
