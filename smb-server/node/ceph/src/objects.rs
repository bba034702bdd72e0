//! Finds out whether this node reaches the OSDs of certain objects, apart from its mount.

use std::{collections::BTreeSet, io, process::Command, time::Duration};

use holdfast_base::{
    peers::PeerCall,
    programs::{Child, Lifetime, OWN_PROGRAM, Streams},
};
use persistence_model::ShareId;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    net::unix::pipe,
};

use super::{Ceph, access::Access, librados, managed};

/// How long a node that works may take, its logon included.
pub const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A RADOS object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CephObject {
    /// The name of its pool.
    pub pool: String,
    /// Empty for the default namespace.
    pub namespace: String,
    /// Its name in the namespace.
    pub name: String,
}

impl CephObject {
    /// The object that holds a byte of a file.
    #[must_use]
    pub fn at(layout: &smb_backend::CephLayout, offset: u64) -> Self {
        Self {
            pool: layout.pool.clone(),
            namespace: layout.namespace.clone(),
            name: layout.object_at(offset),
        }
    }
}

/// A probe in progress. Its process is killed when this is dropped.
pub struct ObjectProbe {
    _child: Child,
    answers: Lines<BufReader<pipe::Receiver>>,
    asked: Vec<CephObject>,
    /// The objects that have not answered yet.
    pub silent: BTreeSet<CephObject>,
}

impl ObjectProbe {
    /// Collects answers until all have come, or the time is over. An error: silence proves nothing.
    pub async fn wait(&mut self, limit: Duration) -> io::Result<()> {
        let collect = async {
            while !self.silent.is_empty() {
                let line = self
                    .answers
                    .next_line()
                    .await?
                    .ok_or(io::ErrorKind::UnexpectedEof)?;
                let object = line
                    .parse()
                    .ok()
                    .and_then(|position: usize| self.asked.get(position));
                self.silent
                    .remove(object.ok_or_else(|| io::Error::other(line))?);
            }
            Ok(())
        };
        tokio::time::timeout(limit, collect).await.unwrap_or(Ok(()))
    }
}

impl Ceph {
    /// Starts a probe, with the key of the share's storage if that is managed.
    pub async fn probe_objects(
        &self,
        share: ShareId,
        objects: BTreeSet<CephObject>,
    ) -> io::Result<ObjectProbe> {
        let managed = self.store.with_state(|state| {
            let (name, storage) = state.storage_at(&state.share(share)?.settings.path)?;
            Some(managed::files::access(
                &self.directory,
                name,
                &storage.mount_key,
            ))
        });
        let mut command = Command::new(OWN_PROGRAM);
        command
            .arg(librados::PROBE_COMMAND)
            .envs(managed.unwrap_or_else(Access::of_fence).variables());
        let (streams, mut input, output) = Streams::piped()?;
        let child = Child::start(&command, streams, Lifetime::WithCaller).await?;
        input.write_all(&serde_json::to_vec(&objects)?).await?;
        Ok(ObjectProbe {
            _child: child,
            answers: BufReader::new(output).lines(),
            asked: objects.iter().cloned().collect(),
            silent: objects,
        })
    }

    /// Answers [`ProbeObjects`].
    pub async fn reachable_objects(&self, call: ProbeObjects) -> BTreeSet<CephObject> {
        let probed = async {
            let mut probe = self.probe_objects(call.share, call.objects.clone()).await?;
            probe
                .wait(ANSWER_MAX)
                .await
                .map(|()| &call.objects - &probe.silent)
        };
        probed.await.unwrap_or_default()
    }
}

/// Asks a node which of these objects it reaches now.
#[derive(Debug, Serialize, Deserialize)]
pub struct ProbeObjects {
    /// The share whose key is used.
    pub share: ShareId,
    /// The objects to probe.
    pub objects: BTreeSet<CephObject>,
}

impl PeerCall for ProbeObjects {
    const NAME: &str = "probe_objects";
    type Reply = BTreeSet<CephObject>;
}
