//! The entry for SMB Direct, shared by the fuzzer and the tests of `smb-direct`.

use std::time::Duration;

use smb_direct::{Descriptor, PACKET_BYTES, RECEIVES, Settings};

pub(crate) const SETTINGS: Settings = Settings {
    message_bytes_max: 1 << 17,
    transfer_bytes_max: 1 << 20,
    silence: Duration::from_secs(20),
};

/// Takes any bytes for the packets of a client, each behind a byte with its length.
pub(crate) fn direct(mut data: &[u8]) {
    if let Some(list) = Descriptor::list(data) {
        _ = Descriptor::covering(&list, data.len());
    }
    let mut next = || {
        let length = usize::from(*data.split_off_first()?);
        data.split_off(..length)
    };
    let Some(Ok((mut server, _))) = next().map(|first| SETTINGS.accept(first, Duration::ZERO))
    else {
        return;
    };
    let (mut now, mut buffer) = (Duration::ZERO, [0; PACKET_BYTES]);
    while let Some(packet) = next() {
        now += Duration::from_secs(packet.len() as u64 % 12);
        if server.tick(now).is_err() || server.receive(packet, usize::MAX, now).is_err() {
            return;
        }
        if !server.is_sending()
            && let Some(message) = server.take_message()
        {
            assert_eq!(server.send(vec![message.freeze()], None), Ok(()));
        }
        while server.next_packet(&mut buffer).is_some() {
            assert!(usize::from(u16::from_le_bytes([buffer[2], buffer[3]])) < RECEIVES);
        }
    }
}
