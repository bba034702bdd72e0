//! The handles of a released cluster, reclaimed on the disk where they were opened.

use std::net::SocketAddr;

use chaos::client::{ClientIdentity, OpenPlan, Session, Tree, Try};
use serde_json::Value;
use smb_proto::context::CreateContextRequest;
use smb_proto::info::FileClass;
use smb_proto::message::create::{CreateRequest, OPLOCK_LEVEL_LEASE};
use smb_proto::message::negotiate::Capabilities;
use smb_proto::message::query_info::InfoType;
use smb_types::{FileId, Guid, LeaseState, NtStatus};

use crate::volume_ids::connect;

/// Reclaims each handle of `handles.ids.json` at this node, reads through it, and closes it.
pub(super) async fn reclaim(node: SocketAddr, handles: &Value) {
    let (other, holder) = (ClientIdentity::new("ann", "Passw0rd!"), holder());
    // The first DFS root was added while the holder was connected.
    for (client, has_dfs) in [(&holder, false), (&other, true)] {
        let (session, _breaks) = Session::connect(node, client, 0).await.unwrap();
        let offered = session.negotiated.capabilities;
        assert_eq!(offered.contains(Capabilities::DFS), has_dfs);
    }
    for handle in handles.as_array().unwrap() {
        let share = handle["share"].as_str().unwrap();
        let tree = connect(node, &holder, share).await;
        let reclaimed = tree.create(&request(handle), Try::default()).await;
        // Its writes were in the cache of a machine that has booted since.
        if handle["path"] == "unsynced.txt" {
            assert_eq!(
                reclaimed.unwrap_err().status(),
                Some(NtStatus::FILE_INVALID)
            );
            continue;
        }
        let file = reclaimed
            .unwrap_or_else(|error| panic!("{handle}: {error}"))
            .file_id;
        let data = tree.read(file, 0, 8, Try::default()).await.unwrap();
        assert_eq!(&data[..], b"released", "{handle}");
        if handle["path"] == "disk2.vhdx" {
            assert_excluded(&connect(node, &other, share).await).await;
        }
        tree.close(file, Try::default()).await.unwrap();
    }
}

/// Reclaims each handle, and checks its lease and what requests had set on it.
pub(super) async fn reclaim_with_state(node: SocketAddr, handles: &Value) {
    let tree = connect(node, &holder(), "vm").await;
    for handle in handles.as_array().unwrap() {
        let reclaimed = tree.create(&request(handle), Try::default()).await;
        let reclaimed = reclaimed.unwrap_or_else(|error| panic!("{handle}: {error}"));
        let file = reclaimed.file_id;
        let has_lease = reclaimed.oplock_level == OPLOCK_LEVEL_LEASE;
        assert_eq!(has_lease, handle["lease"] != 0, "{handle}");
        if handle["path"] == "frozen.vhdx" {
            let class = FileClass::Position as u8;
            let position = tree.query_info(file, InfoType::File, class, 8, Try::default());
            assert_eq!(position.await.unwrap(), 1234_u64.to_le_bytes());
        }
        tree.close(file, Try::default()).await.unwrap();
    }
}

fn holder() -> ClientIdentity {
    let last = 0x4444_5555_5555_5555_u64.to_be_bytes();
    ClientIdentity {
        client_guid: Guid::from_fields(0x1111_1111, 0x2222, 0x3333, last),
        ..ClientIdentity::new("ann", "Passw0rd!")
    }
}

async fn assert_excluded(tree: &Tree) {
    let request = OpenPlan::read_write("disk2.vhdx").request();
    let refused = tree.create(&request, Try::default()).await.unwrap_err();
    assert_eq!(refused.status(), Some(NtStatus::SHARING_VIOLATION));
}

fn request(handle: &Value) -> CreateRequest {
    let bytes = |key: &str| {
        let number = u128::from_str_radix(handle[key].as_str().unwrap(), 16);
        number.unwrap().to_be_bytes()
    };
    let (id, create_guid) = (bytes("file_id"), Guid(bytes("create_guid")));
    let file_id = FileId {
        persistent: u64::from_le_bytes(id[..8].try_into().unwrap()),
        volatile: u64::from_le_bytes(id[8..].try_into().unwrap()),
    };
    let is_durable = handle["persistent"] == false;
    let plan = OpenPlan {
        create_guid,
        lease: (is_durable.then_some(LeaseState::RWH))
            .or((handle["lease"] == 1).then_some(LeaseState::READ))
            .map(|state| (create_guid, state)),
        ..OpenPlan::read_write(handle["path"].as_str().unwrap())
    };
    let mut request = plan.reclaim_request(file_id, None);
    for context in &mut request.contexts {
        if let CreateContextRequest::DurableReconnectV2(reconnect) = context
            && is_durable
        {
            reconnect.flags = 0;
        }
    }
    request
}
