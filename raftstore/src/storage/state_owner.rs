//! The cluster of the state database, which the database names from its first start on.

use std::io;

use uuid::Uuid;

use super::records::{self, Table};
use super::{Database, key};
use crate::codec::{self, Kind};

impl Database {
    /// Empties the state database.
    pub(crate) fn clear_state(&self) -> io::Result<()> {
        let mut batch = self.naming_cluster()?;
        batch.clear(Table::State);
        for key in [key::APPLIED, key::INSTALLING, key::LEADERSHIPS] {
            batch.delete(Table::Meta, key);
        }
        self.write(batch, true)
    }

    /// Refuses the state database of another cluster, whose entries can have the same terms and
    /// indexes as ours. One that names no cluster is ours from now on.
    pub(crate) fn check_state_cluster(&self) -> io::Result<()> {
        match self.read(Kind::Cluster, key::CLUSTER, "the state's cluster")? {
            None => self.write(self.naming_cluster()?, false),
            Some(found) => match state_of_other_cluster(found, self.cluster()) {
                Some(text) => Err(io::Error::new(io::ErrorKind::InvalidData, text)),
                None => Ok(()),
            },
        }
    }

    fn naming_cluster(&self) -> io::Result<records::Batch> {
        let cluster = codec::encode(Kind::Cluster, &self.cluster()).map_err(io::Error::other)?;
        let mut batch = records::Batch::default();
        batch.put(Table::Meta, key::CLUSTER, cluster);
        Ok(batch)
    }
}

/// The problem of a state database that names the cluster `found`, if that is not `own`.
pub(crate) fn state_of_other_cluster(found: u128, own: u128) -> Option<String> {
    let id = Uuid::from_u128(found);
    (found != own).then(|| format!("the state database belongs to another cluster ({id})"))
}
