//! Forms for floating IPs, the settings and the domain.

use std::net::IpAddr;

use admin_api::{
    addresses::{AddressAdd, AddressMove, AddressWord},
    domain::{JoinBody, LeaveBody, LoginBody},
    routes::{
        GetSettings, GetStatus, PostAddresses, PostAddressesMove, PostAddressesRemove,
        PostDomainJoin, PostDomainLeave, PostSettings,
    },
    settings::{OPTION_NAMES, SettingsChange, SettingsView, option_info},
    status::{NodeState, Status},
};

use super::{Form, FormError, Input, Kind, Values};
use crate::api::{Api, Failed};

pub(super) async fn form(
    api: &Api,
    name: &str,
    values: &Values<'_>,
) -> Result<Option<Form>, Failed> {
    let (form, back) = match of_address(api, name, &values.raw("address")).await? {
        Some(form) => (Some(form), "/addresses"),
        None => (of_settings(api, name).await?, "/settings"),
    };
    let back = back.to_owned();
    Ok(form.map(|form| Form { back, ..form }))
}

async fn of_address(api: &Api, name: &str, shown: &str) -> Result<Option<Form>, Failed> {
    Ok(Some(match name {
        "ip-add" => Form::new(
            "Add a floating IP",
            ("Add", PostAddresses::PATH),
            new_address,
        )
        .says(
            "Use a free address of the clients' network, and add it to the cluster's name in DNS.",
        )
        .asks([
            Input::new("address", "Address and prefix", Kind::Required).help("Like 192.0.2.20/24."),
            Input::new("interface", "Interface", Kind::Text)
                .help("Empty: the interface in that subnet."),
        ]),
        "ip-move" => {
            let body = |values: &Values<'_>| {
                Ok(AddressMove {
                    address: address(&values.raw("address"))?,
                    node: values.parsed("node")?,
                })
            };
            Form::new(
                format!("Move {shown}"),
                ("Move", PostAddressesMove::PATH),
                body,
            )
            .warns("Its clients lose their connections and reconnect.")
            .asks([Input::new("node", "To", nodes(&api.call(GetStatus).await?))])
        }
        "ip-remove" => {
            let body = |values: &Values<'_>| {
                Ok(AddressWord {
                    address: address(&values.raw("address"))?,
                })
            };
            Form::new(
                format!("Remove {shown}"),
                ("Remove", PostAddressesRemove::PATH),
                body,
            )
            .warns("Its clients lose their connections. Remove it from DNS first.")
        }
        _ => return Ok(None),
    }))
}

async fn of_settings(api: &Api, name: &str) -> Result<Option<Form>, Failed> {
    Ok(Some(match name {
        "settings" => {
            let now: SettingsView = api.call(GetSettings).await?;
            let body = |values: &Values<'_>| {
                let mut change = SettingsChange::default();
                values
                    .changed(&OPTION_NAMES, |name, value| change.set(name, value))
                    .map(|()| change)
            };
            Form::new("Settings", ("Save", PostSettings::PATH), body)
                .asks(Input::of_options(&option_info(), &now.options()))
        }
        "domain-join" => Form::new("Join a domain", ("Join", PostDomainJoin::PATH), |values| {
            Ok(join(values))
        })
        .says("A computer account with the cluster's name is created. The password is not stored.")
        .asks([Input::new(
            "domain",
            "DNS name of the domain",
            Kind::Required,
        )])
        .asks(login_inputs())
        .asks([
            Input::new("controller", "Domain controller", Kind::Text)
                .help("Empty: found through DNS."),
            Input::new("unit", "Organizational unit", Kind::Text).help("Optional."),
        ]),
        "domain-leave" => Form::new(
            "Leave the domain",
            ("Leave", PostDomainLeave::PATH),
            |values| {
                Ok(LeaveBody {
                    login: login(values),
                })
            },
        )
        .warns("Users of the domain can no longer log on, here or over SMB.")
        .says("Without a user and password, the computer account stays in the directory.")
        .asks(login_inputs()),
        _ => return Ok(None),
    }))
}

fn address(text: &str) -> Result<IpAddr, FormError> {
    text.parse()
        .map_err(|_| FormError::Address(text.to_owned()))
}

fn new_address(values: &Values<'_>) -> Result<AddressAdd, FormError> {
    let text = values.text("address");
    let parts = text
        .split_once('/')
        .and_then(|(address, prefix)| Some((address, prefix.parse().ok()?)));
    let (ip, prefix) = parts.ok_or(FormError::NoPrefix)?;
    Ok(AddressAdd {
        address: address(ip)?,
        prefix,
        interface: values.optional("interface"),
        node: None,
    })
}

fn nodes(status: &Status) -> Kind {
    let servers = status
        .nodes
        .iter()
        .filter(|node| node.state == NodeState::Up && !node.smb.is_empty());
    let servers = servers.map(|node| (node.id.to_string(), node.name.clone()));
    Kind::Choice(
        servers
            .chain([(String::new(), "The cluster chooses".to_owned())])
            .collect(),
    )
}

fn login_inputs() -> [Input; 2] {
    [
        Input::new("user", "Domain administrator", Kind::Text),
        Input::new("password", "Password", Kind::Password),
    ]
}

fn login(values: &Values<'_>) -> Option<LoginBody> {
    let password = values.raw("password");
    values
        .optional("user")
        .map(|user| LoginBody { user, password })
}

fn join(values: &Values<'_>) -> JoinBody {
    JoinBody {
        domain: values.text("domain"),
        controller: values.optional("controller"),
        unit: values.optional("unit"),
        login: login(values),
        ..JoinBody::default()
    }
}
