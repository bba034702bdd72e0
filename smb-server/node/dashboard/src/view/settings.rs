//! The cluster's settings, and its domain.

use admin_api::{
    domain::DomainView,
    routes::{GetDomain, GetSettings},
    settings::{SettingsView, option_info},
};
use maud::html;

use super::{Section, offer, option_rows, table};
use crate::api::{Api, Failed};

pub(super) async fn sections(api: &Api) -> Result<Vec<Section>, Failed> {
    let settings: SettingsView = api.call(GetSettings).await?;
    let domain: Option<DomainView> = api.call(GetDomain).await?;
    let rows = option_rows(&option_info(), &settings.options());
    let settings = html! {
        (table(["Setting", "Value"], rows, ""))
        p { (offer(api, "settings", &[], "Change settings …")) }
    };
    let domain = html! {
        h2 { "Active Directory" }
        @if let Some(domain) = domain {
            p { "The cluster is a member of " strong { (domain.realm) } " as " (domain.account) "." }
            p { (offer(api, "domain-leave", &[], "Leave the domain …")) }
        } @else {
            p { "The cluster is not joined to a domain." }
            p { (offer(api, "domain-join", &[], "Join a domain …")) }
        }
    };
    Ok(vec![
        Section::new("settings", settings),
        Section::new("domain", domain),
    ])
}
