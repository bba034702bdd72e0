//! The floating IPs.

use admin_api::{addresses::PublicAddressView, routes::GetStatus, status::Status};
use maud::html;

use super::{Section, offer, table, text};
use crate::api::{Api, Failed};

pub(super) async fn sections(api: &Api) -> Result<Vec<Section>, Failed> {
    let status: Status = api.call(GetStatus).await?;
    let name = |id: u64| {
        let node = status.nodes.iter().find(|node| node.id == id);
        node.map_or_else(|| id.to_string(), |node| node.name.clone())
    };
    let row = |ip: &PublicAddressView| {
        let address = ip.address.to_string();
        let of = [("address", address.as_str())];
        [
            text(format!("{address}/{}", ip.prefix)),
            html! {
                span .state .good[ip.answers] .bad[ip.node.is_none()] { (ip.node.map_or_else(|| "unassigned".to_owned(), name)) }
                @if ip.pinned.is_some() { " " span .tag { "pinned" } }
            },
            text(ip.interface.as_deref().unwrap_or_default()),
            html! { @for at in &ip.hindrances { span .holder { (name(at.node)) ": " (at.because) } } },
            html! { (offer(api, "ip-move", &of, "Move …")) (offer(api, "ip-remove", &of, "Remove …")) },
        ]
    };
    let none = "No floating IP is configured. A floating IP moves to another node when its node \
        fails.";
    let markup = html! {
        p { (offer(api, "ip-add", &[], "Add a floating IP …")) }
        (table(["Address", "Node", "Interface", "Problems", "Actions"], status.addresses.iter().map(row), none))
    };
    Ok(vec![Section::new("addresses", markup)])
}
