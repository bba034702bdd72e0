//! A client meets the limits of CephFS: a small second pool, and the largest file size.

use anyhow::ensure;
use bytes::Bytes;
use smb_proto::fsctl::code;
use smb_types::NtStatus;

use super::lab::Lab;
use crate::client::{Mount, OpenPlan, PersistentFile};

const GIB: u64 = 1 << 30;

pub(super) async fn run(lab: &Lab) -> anyhow::Result<()> {
    // It leaves the share `small`, on a pool of 1 GiB.
    lab.run(&["check", "space"]).await?;
    let mut options = lab.mount_options();
    "small".clone_into(&mut options.share);
    let mount = Mount::connect_at(options, 1).await?;
    let file = PersistentFile::open(&mount, OpenPlan::virtual_disk("disk")).await?;
    let write = async |offset| {
        file.write(offset, Bytes::from(vec![1; 4096]))
            .await
            .map(drop)
    };
    let thick = write(3 * GIB / 2).await;
    ensure!(
        thick
            .as_ref()
            .is_err_and(|it| it.status() == Some(NtStatus::DISK_FULL)),
        "a thick disk beyond its pool: {thick:?}"
    );
    write(GIB / 2).await?;

    file.fsctl(code::SET_SPARSE, &[]).await?;
    write(1000 * GIB).await?;
    lab.run(&["await-finding", "disk on share small is near"])
        .await?;
    ensure!(
        write(1024 * GIB).await.is_err(),
        "a file grew beyond max_file_size"
    );
    lab.run(&["await-finding", "disk on share small could not grow"])
        .await?;
    file.close().await?;
    mount.unmount().await?;
    lab.run(&["at", "1", "holdfast share remove small"])
        .await
        .map(drop)
}
