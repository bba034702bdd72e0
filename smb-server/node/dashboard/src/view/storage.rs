//! The managed storage, with its state at each node.

use admin_api::{
    routes::GetStorage,
    storage::{MountState, StorageView},
};
use maud::html;

use super::{Section, table, text};
use crate::api::{Api, Failed};

pub(super) async fn section(api: &Api) -> Result<Section, Failed> {
    let all = api.call(GetStorage).await?;
    let row = |it: &StorageView| {
        let nodes = html! {
            @for (node, state) in &it.nodes {
                @let works = matches!(state, MountState::Mounted | MountState::External | MountState::Standby);
                div { span .state .good[works] .bad[!works] { (node) ": " (state) } }
            }
        };
        let (source, kind) = match &it.device {
            Some(device) => (
                device.source(),
                format!("one owner, fence {}", device.fence),
            ),
            None => (
                format!("{}:{}", it.mount.cephfs, it.mount.path),
                format!("CephFS, {}", it.mount.client.word()),
            ),
        };
        [
            text(&it.name),
            text(source),
            text(it.mount.directory()),
            text(kind),
            nodes,
        ]
    };
    let markup = html! {
        @if !all.is_empty() {
            h2 { "Storage" }
            (table(["Storage", "File system", "Directory", "Kind", "Nodes"], all.iter().map(row), ""))
        }
    };
    Ok(Section::new("storage", markup))
}
