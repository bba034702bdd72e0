//! What a client may ask about a file that has a journal.

use smb_proto::{
    info::{FileClass, fs},
    message::query_info::{InfoType, QueryInfoRequest},
};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn free_space_and_sizes_do_not_wait_for_the_merge() {
    let (storage, _rig, mut client, file_id) = journaled().await;
    let of_volume = [
        fs::FS_SIZE,
        fs::FS_FULL_SIZE,
        fs::FS_ATTRIBUTE,
        fs::FS_VOLUME,
    ];
    let of_volume = of_volume.map(|class| (InfoType::FileSystem, class));
    let of_file = (InfoType::File, FileClass::Standard as u8);
    for (info_type, class) in of_volume.into_iter().chain([of_file]) {
        let request = QueryInfoRequest::new(info_type, class, 4096, file_id);
        let (header, _) = (client.request(Command::QueryInfo, |out| request.encode(out))).await;
        assert_eq!(header.status(), NtStatus::SUCCESS, "{info_type:?} {class}");
    }
    assert_eq!(storage.contents(), b"old data");
    storage.recover();
}
