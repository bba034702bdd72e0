//! The entry for compressed messages, shared by the fuzzer and the tests of `smb-compression`.

use smb_compression::{Agreement, Algorithm};

const BYTES_MAX: usize = 1 << 17;

/// Takes any bytes for a compressed message, for the input of each decoder, and for data to
/// compress.
pub(crate) fn compression(data: &[u8]) {
    let agreement = Agreement::of(1, &[1, 2, 3, 4, 5]).expect("all are known");
    if let Ok(message) = agreement.decompress(data, BYTES_MAX) {
        assert!(message.capacity() <= BYTES_MAX);
    }
    let Some((size, input)) = data.split_first_chunk() else {
        return;
    };
    let size = usize::from(u16::from_le_bytes(*size)) * 2;
    for algorithm in Algorithm::ALL {
        let (mut out, mut compressed) = (Vec::new(), Vec::new());
        _ = algorithm.decode(input, size, &mut out);
        assert_eq!(out.len(), size);
        if algorithm.encode(input, &mut compressed) {
            out.clear();
            assert_eq!(algorithm.decode(&compressed, input.len(), &mut out), Ok(()));
            assert_eq!(out, input);
        }
    }
}
