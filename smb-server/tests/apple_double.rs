//! Samba's `._` files on a real file system: who sees their streams, that reading changes nothing,
//! and that no change loses them or passes them to another file.
#![allow(clippy::unwrap_used, reason = "tests")]

mod changes;
mod command;

use std::{
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::PathBuf,
};

use persistence_model::ShareOption;
use smb_backend::{Backend as _, Ea, OpenHow, PosixBackend, RelPath, Want};
use smb_proto::{
    Command,
    context::{CreateContextRequest, DurableReconnectV2, DurableRequestV2, UnknownContext},
    fsctl::{CopychunkRequest, code},
    info::FileStreamInformation,
    message::{
        create::CreateRequest,
        query_directory::{QueryDirectoryFlags, QueryDirectoryRequest},
        query_info::{InfoType, QueryInfoFlags, QueryInfoRequest, QueryInfoResponse},
        read::ReadRequest,
    },
};
use smb_types::{AccessMask, Guid, NtStatus, ShareAccess};

use crate::rig::{
    Rig,
    machine::{Machine, body, existing, plain},
    requests::on_disk,
};

const FORK: &str = "f:AFP_Resource";
const INFO: &str = "f:AFP_AfpInfo";
/// The ids of entries of AppleDouble.
const RESOURCE_FORK: u32 = 2;
const COMMENT: u32 = 4;
const FINDER_INFO: u32 = 9;
const TEXT: &str = "TEXTttxt........................";

fn apple_double(entries: &[(u32, &str)]) -> Vec<u8> {
    let number = |count: usize| u32::try_from(count).unwrap().to_be_bytes();
    let mut head = [&b"\x00\x05\x16\x07\x00\x02\x00\x00"[..], &[0; 16]].concat();
    head.extend(&number(entries.len())[2..]);
    let mut data = Vec::new();
    for (id, value) in entries {
        let offset = 26 + 12 * entries.len() + data.len();
        head.extend([id.to_be_bytes(), number(offset), number(value.len())].concat());
        data.extend(value.bytes());
    }
    [head, data].concat()
}

fn with_fork(fork: &str) -> Vec<u8> {
    apple_double(&[(FINDER_INFO, TEXT), (RESOURCE_FORK, fork)])
}

/// A share with `f`, and `._f` with Finder info and a resource fork. Alice owns neither, and may
/// write both.
struct Share {
    directory: tempfile::TempDir,
    rig: Rig,
}

impl Share {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let rig = on_disk(directory.path());
        let share = Self { directory, rig };
        share.put("._f", &with_fork("fork"));
        share.put("f", b"data");
        share.rig.set_option("plain", ShareOption::Apple);
        share
    }

    fn at(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn put(&self, name: &str, data: &[u8]) {
        std::fs::write(self.at(name), data).unwrap();
        self.chmod(name, 0o666);
    }

    fn chmod(&self, name: &str, mode: u32) {
        std::fs::set_permissions(self.at(name), std::fs::Permissions::from_mode(mode)).unwrap();
    }

    fn disk(&self) -> PosixBackend {
        PosixBackend::open_root(self.directory.path()).unwrap()
    }

    fn on_disk(&self, name: &str) -> smb_backend::Opened {
        let path = RelPath::parse_smb(name).unwrap();
        let how = OpenHow::existing(Want::READ);
        self.disk().open(&path, &how).unwrap()
    }

    fn put_netatalk(&self, name: &str) {
        let attribute = Ea {
            name: "org.netatalk.Metadata".to_owned(),
            value: apple_double(&[(FINDER_INFO, TEXT)]),
        };
        self.on_disk(name).file.set_eas(&[attribute]).unwrap();
    }

    fn change_time(&self, name: &str) -> (i64, i64) {
        let metadata = self.at(name).metadata().unwrap();
        (metadata.ctime(), metadata.ctime_nsec())
    }

    async fn client(&self) -> Machine {
        Machine::new(&self.rig, 1, "plain").await
    }

    /// Whether the `._` file of a file exists, and how many streams the file has on disk.
    fn state(&self, name: &str) -> (bool, usize) {
        let path = self.at(name);
        let companion = path.with_file_name(format!("._{}", path.file_name().unwrap().display()));
        let streams = self.on_disk(&name.replace('/', "\\")).file.streams();
        (companion.exists(), streams.unwrap().len())
    }
}

const UNTOUCHED: (bool, usize) = (true, 0);
const CONVERTED: (bool, usize) = (false, 2);

fn reading(name: &str) -> CreateRequest {
    CreateRequest {
        desired_access: AccessMask::READ_DATA,
        ..existing(name)
    }
}

fn by_mac(request: CreateRequest) -> CreateRequest {
    let query = UnknownContext {
        name: b"AAPL".to_vec(),
        data: [1_u64, 1, 1].map(u64::to_le_bytes).concat(),
    };
    CreateRequest {
        contexts: vec![CreateContextRequest::Unknown(query)],
        ..request
    }
}

/// None: the stream is not found.
async fn contents(client: &mut Machine, name: &str) -> Option<Vec<u8>> {
    let opened = client.create(&reading(name)).await;
    if opened == Err(NtStatus::OBJECT_NAME_NOT_FOUND) {
        return None;
    }
    let data = client.read(opened.unwrap()).await;
    client.close(opened.unwrap()).await;
    Some(data)
}

/// The named streams, with their sizes.
async fn streams(client: &mut Machine, name: &str) -> Vec<String> {
    let file_id = client.open(&reading(name)).await;
    let request = QueryInfoRequest {
        info_type: InfoType::File,
        information_class: 22,
        output_buffer_length: 4096,
        input: Vec::new(),
        additional_information: 0,
        flags: QueryInfoFlags::default(),
        file_id,
    };
    let list = client.query(&request).await.unwrap();
    client.close(file_id).await;
    let list = FileStreamInformation::decode_list(&list).unwrap();
    let mut named: Vec<_> = (list.iter().filter(|it| it.stream_name != "::$DATA"))
        .map(|it| format!("{} {}", it.stream_name, it.stream_size))
        .collect();
    named.sort();
    named
}

/// The size of the resource fork, and type and creator, in a Mac's listing.
async fn listed(client: &mut Machine, name: &str) -> (u64, Vec<u8>) {
    let request = QueryDirectoryRequest {
        information_class: 37,
        flags: QueryDirectoryFlags::default(),
        file_index: 0,
        file_id: client.open(&by_mac(reading(""))).await,
        pattern: name.to_owned(),
        output_buffer_length: 4096,
    };
    let ask = body(|out| request.encode(out));
    let (_, answer) = client.ask(Command::QueryDirectory, ask).await;
    let entry = QueryInfoResponse::decode(&answer).unwrap().output;
    let size = u64::from_le_bytes(entry[70..78].try_into().unwrap());
    (size, entry[78..86].to_vec())
}

async fn assert_no_streams(client: &mut Machine, name: &str) {
    let fork = format!("{name}:AFP_Resource");
    assert_eq!(contents(client, &fork).await, None);
    assert_eq!(streams(client, name).await, [""; 0]);
    assert_eq!(listed(client, name).await, (0, vec![0; 8]));
}

#[tokio::test]
async fn streams_are_read_in_place_also_on_a_read_only_share() {
    for is_read_only in [false, true] {
        let share = Share::new();
        (share.rig).set_share("plain", |share| share.read_only = is_read_only);
        let before = share.change_time("f");
        let mut client = share.client().await;
        assert_eq!(
            contents(&mut client, "F:afp_resource").await.unwrap(),
            b"fork"
        );
        let info = contents(&mut client, INFO).await.unwrap();
        assert_eq!((&info[..3], &info[16..48]), (&b"AFP"[..], TEXT.as_bytes()));
        assert_eq!(
            streams(&mut client, "f").await,
            [":AFP_AfpInfo:$DATA 60", ":AFP_Resource:$DATA 4"]
        );
        assert_eq!(listed(&mut client, "f").await, (4, b"TEXTttxt".to_vec()));
        assert_eq!(contents(&mut client, "f:other").await, None);
        assert_eq!(client.create(&plain(FORK)).await.is_err(), is_read_only);
        assert_eq!(
            (share.state("f"), share.change_time("f")),
            (UNTOUCHED, before)
        );
    }
}

#[tokio::test]
async fn the_attribute_of_netatalk_is_read_in_place() {
    let share = Share::new();
    share.put("g", b"data");
    share.put_netatalk("g");
    let mut client = share.client().await;
    let info = contents(&mut client, "g:AFP_AfpInfo").await.unwrap();
    assert_eq!(&info[16..48], TEXT.as_bytes());
    assert_eq!(listed(&mut client, "g").await, (0, b"TEXTttxt".to_vec()));
    assert_eq!(share.state("g"), (false, 0));
    assert_eq!(share.on_disk("g").file.eas().unwrap().len(), 1);
}

#[tokio::test]
async fn a_reader_of_a_file_cannot_give_it_streams() {
    let share = Share::new();
    share.chmod("f", 0o644);
    let mut client = share.client().await;
    // She may write the owner's `._f`.
    assert_no_streams(&mut client, "f").await;
    share.chmod("._f", 0o644);
    assert_eq!(contents(&mut client, FORK).await.unwrap(), b"fork");

    share.put("g", b"data");
    share.chmod("g", 0o644);
    let own = client.open(&plain("._g")).await;
    client.write(own, 0, &with_fork("mine")).await.unwrap();
    client.close(own).await;
    assert_no_streams(&mut client, "g").await;

    for link in [std::fs::hard_link, std::os::unix::fs::symlink] {
        std::fs::remove_file(share.at("._g")).unwrap();
        link(share.at("._f"), share.at("._g")).unwrap();
        assert_no_streams(&mut client, "g").await;
    }
}

#[tokio::test]
async fn a_new_file_does_not_reveal_a_private_apple_double_file() {
    let share = Share::new();
    share.put("._g", &with_fork("secret"));
    share.chmod("._g", 0o600);
    share.chmod("._f", 0o600);
    let mut client = share.client().await;
    client.open(&plain("g")).await;
    for name in ["f", "g"] {
        assert_no_streams(&mut client, name).await;
        assert_eq!(share.state(name), UNTOUCHED);
    }
}

#[tokio::test]
async fn a_client_that_uses_the_apple_double_file_keeps_readers_out() {
    let share = Share::new();
    let mut client = share.client().await;
    let request = ReadRequest {
        file_id: client.open(&reading(FORK)).await,
        length: 100,
        ..ReadRequest::default()
    };
    let unshared = CreateRequest {
        share_access: ShareAccess::NONE,
        ..reading("._f")
    };
    for other in [unshared, plain("._f")] {
        let other = client.open(&other).await;
        let (header, _) = (client.ask(Command::Read, body(|out| request.encode(out)))).await;
        assert_eq!(header.status(), NtStatus::SHARING_VIOLATION);
        client.close(other).await;
    }
    share.put("._f", &apple_double(&[(RESOURCE_FORK, "saved again")]));
    assert_eq!(client.read(request.file_id).await, b"saved again");
}

#[tokio::test]
async fn copyfile_copies_streams_that_are_read_in_place() {
    let share = Share::new();
    let mut client = share.client().await;
    let source = client.open(&by_mac(reading("f"))).await;
    let key = client
        .fsctl(source, code::SRV_REQUEST_RESUME_KEY, &[])
        .await;
    let request = CopychunkRequest {
        source_key: *key.unwrap().first_chunk().unwrap(),
        chunks: Vec::new(),
    };
    let (target, input) = (
        client.open(&plain("g")).await,
        body(|out| request.encode(out)),
    );
    (client
        .fsctl(target, code::SRV_COPYCHUNK_WRITE, &input)
        .await)
        .unwrap();
    assert_eq!(listed(&mut client, "g").await, (4, b"TEXTttxt".to_vec()));
    assert_eq!([share.state("f"), share.state("g")], [UNTOUCHED, CONVERTED]);
}

#[tokio::test]
async fn a_persistent_handle_of_such_a_stream_is_reclaimed() {
    let share = Share::new();
    share.rig.set_option("data", ShareOption::Apple);
    let (create_guid, flags) = (Guid([5; 16]), 2);
    let with = |context| CreateRequest {
        contexts: vec![context],
        ..plain(FORK)
    };
    let mut client = Machine::new(&share.rig, 1, "data").await;
    let durable = CreateContextRequest::DurableRequestV2(DurableRequestV2 {
        timeout_ms: 300_000,
        flags,
        create_guid,
    });
    let file_id = client.open(&with(durable)).await;
    client.client.hang_up();
    (&mut client.client.served).await.unwrap();
    let mut client = Machine::new(&share.rig, 1, "data").await;
    let reconnect = CreateContextRequest::DurableReconnectV2(DurableReconnectV2 {
        file_id,
        create_guid,
        flags,
    });
    let file_id = client.open(&with(reconnect)).await;
    assert_eq!(client.read(file_id).await, b"fork");
    assert_eq!(share.state("f"), UNTOUCHED);
    client.write(file_id, 0, b"p").await.unwrap();
    assert_eq!(client.read(file_id).await, b"pork");
}
