//! The least that any server must do on the mount for two jobs, without SMB.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::{Duration, Instant};

use super::office::{LARGE_FOLDER, SAVED_FILES};

/// Small files per second that are opened, read and closed.
pub(super) fn read(share: &Path, time: Duration) -> anyhow::Result<f64> {
    let (folder, mut data) = (share.join("bare/a/b"), [7; 4096]);
    std::fs::create_dir_all(&folder)?;
    let files = Vec::from_iter((0..SAVED_FILES).map(|it| folder.join(it.to_string())));
    files.iter().try_for_each(|it| std::fs::write(it, data))?;
    let (began, mut count) = (Instant::now(), 0);
    for file in files.iter().cycle().take_while(|_| began.elapsed() < time) {
        File::open(file)?.read_exact(&mut data)?;
        count += 1;
    }
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

/// Entries per second that are listed with their sizes and DOS attributes, by four threads.
pub(super) fn list(share: &Path) -> anyhow::Result<f64> {
    let began = Instant::now();
    let folder = File::open(share.join(LARGE_FOLDER))?;
    let entries = share.join(LARGE_FOLDER).read_dir()?;
    let names: Vec<_> = (entries.map(|it| Ok(it?.file_name()))).collect::<anyhow::Result<_>>()?;
    let look = |name: &std::ffi::OsString| {
        use rustix::fs::{Mode, OFlags, getxattr, openat};
        // The lookup brings the size along.
        let file = openat(&folder, name, OFlags::PATH, Mode::empty())?;
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file));
        _ = getxattr(path, "user.DOSATTRIB", &mut [0; 64]);
        anyhow::Ok(())
    };
    std::thread::scope(|scope| {
        let parts = names.chunks(names.len().div_ceil(4).max(1));
        let threads = parts.map(|part| scope.spawn(|| part.iter().try_for_each(look)));
        (Vec::from_iter(threads).into_iter()).try_for_each(|it| it.join().expect("no panic"))
    })?;
    Ok(names.len() as f64 / began.elapsed().as_secs_f64())
}
