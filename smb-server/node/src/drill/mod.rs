//! A failover drill: a client writes through a persistent handle while its node fails, and a second
//! client then verifies the data and the lock. Knows nothing of what makes the node fail.

mod blocks;
mod report;
mod target;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use smb_client::{
    ClientError, Event, Mount, OpenPlan, PersistentFile, Timeline, Try, file::HeldLock, random,
};
use smb_types::{CreateDisposition, Guid, NtStatus, ShareAccess};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use blocks::{DEPTH, Region};
use holdfast_base::exit::Failure;
pub(crate) use report::Report;
pub(crate) use target::{Target, servers, standbys};

/// Beyond the data, so that the second client can read while the lock is held.
const LOCK: HeldLock = HeldLock {
    offset: 1 << 40,
    length: 1,
    exclusive: true,
};
/// How long the client writes before the failure may come.
const WARM_UP: Duration = Duration::from_secs(1);
/// Longest wait for the registration with the witness.
const WITNESS_MAX: Duration = Duration::from_secs(15);
const WITNESS_POLL: Duration = Duration::from_millis(50);

/// A drill whose file is open.
pub(crate) struct Drill {
    file: PersistentFile,
    target: Target,
    /// The file's path in the share.
    pub(crate) path: String,
    began: Instant,
}

impl Drill {
    /// Creates a file with a random name in a directory of the share.
    pub(crate) async fn open(target: Target, directory: &str) -> Result<Self, Failure> {
        let name = format!("holdfast-drill-{}", hex::encode(random::<6>()));
        let parts = directory
            .split(['/', '\\'])
            .filter(|part| !["", "."].contains(part));
        let path = Vec::from_iter(parts.chain([name.as_str()])).join("\\");
        let began = Instant::now();
        let mount = target.connect().await?;
        let file = PersistentFile::open(&mount, plan(&path, CreateDisposition::Create)).await;
        let file = file.map_err(|error| target.explain(&error))?;
        Ok(Self {
            file,
            target,
            path,
            began,
        })
    }

    /// The client's name at the witness.
    pub(crate) fn client_name(&self) -> &str {
        &self.target.options.identity.machine
    }

    /// The client's events, to which the cause of the failure can be added.
    pub(crate) fn timeline(&self) -> &Timeline {
        &self.file.mount().timeline
    }

    /// Writes until the client has failed over, or until `stop` is cancelled. `fault` begins when
    /// the client is ready for it. Afterwards the file is verified and removed.
    pub(crate) async fn run(
        &self,
        fault: impl Future<Output = Result<(), Failure>>,
        stop: &CancellationToken,
    ) -> Report {
        let mut report = Report::new(&self.target.options.share, &self.path, self.target.node);
        let mut regions = Vec::from_iter((0..DEPTH).map(Region::new));
        match self.file.lock(LOCK).await {
            Ok(()) => self.write(&mut regions, fault, stop, &mut report).await,
            Err(error) => report.errors.push(format!("cannot lock the file: {error}")),
        }
        report.witness_registered = self.is_registered();
        report.set_timeline(self.began, &self.timeline().entries());
        if let Err(error) = self.verify(&mut regions, &mut report).await {
            report
                .errors
                .push(format!("cannot verify the file: {error}"));
        }
        if let Err(error) = self.remove().await {
            report.errors.push(format!(
                "cannot remove {}: {error}; delete it manually",
                self.path
            ));
        }
        report.conclude(&regions);
        report
    }

    async fn write(
        &self,
        regions: &mut [Region],
        fault: impl Future<Output = Result<(), Failure>>,
        stop: &CancellationToken,
        report: &mut Report,
    ) {
        let writers = join_all(regions.iter_mut().map(async |region| {
            let written = region.write(&self.file, self.target.node, stop).await;
            written.inspect_err(|_| stop.cancel())
        }));
        let writers = async {
            let _done = stop.drop_guard_ref();
            writers.await
        };
        let fault = async {
            match stop.run_until_cancelled(self.ready()).await {
                Some(()) => fault.await.inspect_err(|_| stop.cancel()),
                None => Ok(()),
            }
        };
        let (written, caused) = tokio::join!(writers, fault);
        report
            .errors
            .extend(caused.err().map(|failure| failure.message));
        report.to_node = regions.iter().find_map(|region| region.new_node);
        let failed = written
            .into_iter()
            .filter_map(Result::err)
            .max_by_key(is_handle_lost);
        report.handle_survived = match &failed {
            None => report.to_node.map(|_| true),
            Some(error) => is_handle_lost(error).then_some(false),
        };
        report
            .errors
            .extend(failed.map(|error| format!("the writer failed: {error}")));
    }

    async fn ready(&self) {
        sleep(WARM_UP).await;
        let registered = async {
            while !self.is_registered() {
                sleep(WITNESS_POLL).await;
            }
        };
        // The report shows a missing registration. A client also fails over without it.
        _ = timeout(WITNESS_MAX, registered).await;
    }

    /// Tells whether the client has registered with a witness before its first disconnection.
    fn is_registered(&self) -> bool {
        (self.timeline().entries().iter())
            .take_while(|entry| !matches!(entry.event, Event::ConnectionLost { .. }))
            .any(|entry| matches!(entry.event, Event::WitnessRegistered { .. }))
    }

    /// Reads the blocks and asks for the lock, as another client.
    async fn verify(&self, regions: &mut [Region], report: &mut Report) -> Result<(), ClientError> {
        let mut options = self.target.options.clone();
        (options.identity.client_guid, options.witness) = (Guid(random()), false);
        let node = self.file.mount().channel().await?.node;
        let mount = Mount::connect(options, node, Timeline::default()).await?;
        let file = PersistentFile::open(&mount, plan(&self.path, CreateDisposition::Open)).await?;
        let checked = async {
            if report.handle_survived.is_some() {
                report.lock_survived = match file.lock(LOCK).await {
                    Ok(()) => Some(false),
                    Err(error) if error.status() == Some(NtStatus::LOCK_NOT_GRANTED) => Some(true),
                    Err(error) => return Err(error),
                };
            }
            let checks = regions.iter_mut().map(|region| region.verify_rest(&file));
            join_all(checks).await.into_iter().collect()
        };
        let checked: Result<(), ClientError> = checked.await;
        file.close().await?;
        mount.unmount().await.and(checked)
    }

    async fn remove(&self) -> Result<(), ClientError> {
        let mount: &Arc<Mount> = self.file.mount();
        match self.file.close().await {
            Err(error) if !is_handle_lost(&error) => return Err(error),
            _ => {}
        }
        let (channel, request) = (
            mount.channel().await?,
            OpenPlan::deleting(&self.path).request(),
        );
        let opened = channel.tree.create(&request, Try::default()).await?;
        channel.tree.close(opened.file_id, Try::default()).await?;
        // The file is gone, and the session ends with its connection at the latest.
        _ = mount.unmount().await;
        Ok(())
    }
}

fn plan(path: &str, disposition: CreateDisposition) -> OpenPlan {
    OpenPlan {
        share_access: ShareAccess::ALL,
        disposition,
        ..OpenPlan::virtual_disk(path)
    }
}

fn is_handle_lost(error: &ClientError) -> bool {
    let gone = [NtStatus::OBJECT_NAME_NOT_FOUND, NtStatus::FILE_CLOSED];
    matches!(error, ClientError::NotResumed(_))
        || error.status().is_some_and(|it| gone.contains(&it))
}
