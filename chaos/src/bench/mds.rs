//! Counts the requests that Ceph's daemons have had.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The prefix of a kind of daemon's sockets, and its counter of requests.
type Kind = (&'static str, &'static str, &'static str);
const MDS: Kind = ("mds.", "mds_server", "handle_client_request");
const OSD: Kind = ("osd.", "osd", "op");

/// Those of all MDSs, and of all OSDs, whose sockets lie beside this one.
pub(super) fn of_all_daemons(socket: Option<&Path>) -> anyhow::Result<[u64; 2]> {
    let mut sums = [0; 2];
    let Some(directory) = socket.and_then(Path::parent) else {
        return Ok(sums);
    };
    for entry in directory.read_dir()? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        for (sum, kind) in sums.iter_mut().zip([MDS, OSD]) {
            if name.starts_with(kind.0) && name.ends_with(".asok") {
                // A standby MDS has no such counter.
                *sum += counter(&directory.join(&name), kind)?.unwrap_or(0);
            }
        }
    }
    Ok(sums)
}

/// The write calls of the `ceph-fuse` daemons that have this process's mounts. Each answer to the
/// kernel is one, and a message to Ceph can be another, so this is an upper bound of FUSE requests.
pub(super) fn of_fuse() -> anyhow::Result<u64> {
    let own = std::fs::read_link("/proc/self/ns/mnt")?;
    let writes = |process: PathBuf| {
        let read = |name| std::fs::read_to_string(process.join(name)).ok();
        let is_here = std::fs::read_link(process.join("ns/mnt")).ok()? == own;
        let io = (is_here && read("comm")? == "ceph-fuse\n").then(|| read("io"))??;
        let count = io.lines().find_map(|line| line.strip_prefix("syscw: "))?;
        count.parse::<u64>().ok()
    };
    let processes = std::fs::read_dir("/proc")?.flatten();
    Ok(processes.filter_map(|it| writes(it.path())).sum())
}

fn counter(socket: &Path, (_, logger, name): Kind) -> anyhow::Result<Option<u64>> {
    let mut stream = UnixStream::connect(socket).with_context(|| socket.display().to_string())?;
    let command = serde_json::json!({"prefix": "perf dump", "logger": logger});
    stream.write_all(format!("{command}\0").as_bytes())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::try_from(u32::from_be_bytes(length))?];
    stream.read_exact(&mut answer)?;
    let counters: serde_json::Value = serde_json::from_slice(&answer)?;
    Ok(counters[logger][name].as_u64())
}
