//! The floating IPs in the file of `holdfast apply`. They are added after all other changes, and
//! never changed or pruned, because that disconnects their clients.

use std::{collections::BTreeMap, net::IpAddr};

use admin_api::{addresses::AddressAdd, routes::GetAddresses};
use holdfast_base::exit::{DATA, Failure};
use serde::{Deserialize, Serialize};

use crate::client::AdminClient;

pub(super) type Addresses = BTreeMap<IpAddr, Address>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Address {
    prefix: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    interface: Option<String>,
}

pub(super) fn present(client: &AdminClient) -> Result<Addresses, Failure> {
    let all = client
        .call(GetAddresses)?
        .into_iter()
        .filter(|it| !it.removing);
    Ok(all
        .map(|it| {
            (
                it.address,
                Address {
                    prefix: it.prefix,
                    interface: it.interface,
                },
            )
        })
        .collect())
}

/// The requests for those that the cluster lacks.
pub(super) fn missing(present: &Addresses, wanted: &Addresses) -> Result<Vec<AddressAdd>, Failure> {
    let mut requests = Vec::new();
    for (address, new) in wanted {
        match present.get(address) {
            Some(old) if old == new => {}
            Some(_) => {
                let because = format!(
                    "the floating IP {address} has another prefix or interface: remove it with `holdfast ip remove` first"
                );
                return Err(Failure::new(DATA, because));
            }
            None => requests.push(AddressAdd {
                address: *address,
                prefix: new.prefix,
                interface: new.interface.clone(),
                node: None,
            }),
        }
    }
    Ok(requests)
}
