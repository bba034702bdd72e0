//! The least that any server must do on the mount for some jobs, without SMB.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use super::disks::{COPIED_MIB, IMAGE_MIB, MIB};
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

/// MiB per second that are read, eight at once.
pub(super) fn download(share: &Path) -> anyhow::Result<f64> {
    let (image, began) = (File::open(share.join("image"))?, Instant::now());
    each_mib(IMAGE_MIB, 8, |data, at| image.read_exact_at(data, at))?;
    Ok(IMAGE_MIB as f64 / began.elapsed().as_secs_f64())
}

/// MiB per second that are copied, sixteen at once, and synced.
pub(super) fn copy(share: &Path) -> anyhow::Result<f64> {
    let (source, path) = (File::open(share.join("template"))?, share.join("bare copy"));
    let (target, began) = (File::create(&path)?, Instant::now());
    target.set_len(COPIED_MIB * MIB)?;
    each_mib(COPIED_MIB, 16, |data, at| {
        source.read_exact_at(data, at)?;
        target.write_all_at(data, at)
    })?;
    target.sync_all()?;
    let rate = COPIED_MIB as f64 / began.elapsed().as_secs_f64();
    std::fs::remove_file(path)?;
    Ok(rate)
}

/// Blocks per second of a dynamic disk that grows. Each size and each write is synced.
pub(super) fn grow(share: &Path, time: Duration) -> anyhow::Result<f64> {
    let (path, data) = (share.join("bare disk"), vec![7; 64 << 10]);
    let (disk, began, mut blocks) = (File::create(&path)?, Instant::now(), 0_u32);
    while began.elapsed() < time {
        blocks += 1;
        let offset = u64::from(blocks) * 2 * MIB;
        disk.set_len(offset + 2 * MIB)?;
        disk.sync_all()?;
        for (offset, bytes) in [(offset, data.len()), (MIB, 8192), (0, 4096)] {
            disk.write_all_at(&data[..bytes], offset)?;
            disk.sync_data()?;
        }
    }
    let rate = f64::from(blocks) / began.elapsed().as_secs_f64();
    std::fs::remove_file(path)?;
    Ok(rate)
}

/// Calls `work` with a buffer and an offset for each MiB.
fn each_mib(
    count: u64,
    threads: usize,
    work: impl Fn(&mut [u8], u64) -> std::io::Result<()> + Sync,
) -> std::io::Result<()> {
    let next = AtomicU64::new(0);
    let lane = || {
        let mut data = vec![0; MIB as usize];
        std::iter::repeat_with(|| next.fetch_add(1, Relaxed))
            .take_while(|at| *at < count)
            .try_for_each(|at| work(&mut data, at * MIB))
    };
    std::thread::scope(|scope| {
        let lanes = Vec::from_iter((0..threads).map(|_| scope.spawn(lane)));
        (lanes.into_iter()).try_for_each(|it| it.join().expect("no panic"))
    })
}
