//! Asynchronous transfers on real file systems, mounted for the test in a namespace of its own.
#![allow(clippy::unwrap_used, reason = "tests")]

mod apart;

use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};

use apart::{apart, sh};
use lab::Need;
use smb_backend::{
    Backend as _, BackendFile, Completion, OpenHow, PosixBackend, Range, RelPath, Stability,
    Transfer, Want,
};

const BLOCK: usize = 8192;
const BLOCKS: usize = 32;
/// Set for the process that is killed: the directory of its file.
const VICTIM: &str = "HOLDFAST_TEST_VICTIM";

fn open(directory: &Path) -> Arc<dyn BackendFile> {
    let (path, how) = (
        RelPath::parse_smb("disk").unwrap(),
        OpenHow::existing(Want::READ_WRITE),
    );
    let backend = PosixBackend::open_root(directory).unwrap();
    backend.open(&path, &how).unwrap().file
}

const fn block(number: usize) -> Range {
    Range {
        offset: (number * BLOCK) as u64,
        length: BLOCK as u64,
    }
}

fn submit(file: &dyn BackendFile, transfer: Transfer, data: &[u8]) -> mpsc::Receiver<Completion> {
    let (way, (tell, told)) = (file.async_io().unwrap(), mpsc::channel());
    assert!(way.accepts(transfer), "{transfer:?}");
    let done = Box::new(move |completion| _ = tell.send(completion));
    way.prepare(transfer).submit(data, done);
    told
}

fn write(file: &dyn BackendFile, number: usize, byte: u8) -> mpsc::Receiver<Completion> {
    let transfer = Transfer::write(block(number), Stability::Stable, true);
    submit(file, transfer, &[byte; BLOCK])
}

fn assert_written(told: &mpsc::Receiver<Completion>) {
    let completion = told.recv().unwrap();
    assert!(matches!(completion, Completion::Written), "{completion:?}");
}

fn read_cached(file: &dyn BackendFile, number: usize) -> Vec<u8> {
    let mut data = Vec::new();
    file.read_onto(block(number).offset, BLOCK, &mut data)
        .unwrap();
    data
}

/// In each round all blocks are overwritten, and one more is added. Meanwhile another open reads
/// them through the cache, and writes three bytes into each.
fn mix(directory: &Path) {
    sh("touch disk", directory);
    let (direct, cached) = (open(directory), open(directory));
    for round in 1..=BLOCKS {
        let byte = u8::try_from(round).unwrap();
        let writes: Vec<_> = (0..round)
            .map(|number| write(&*direct, number, byte))
            .collect();
        for number in 0..round {
            read_cached(&*cached, number);
            let offset = block(number).offset + 100;
            cached.write_at(offset, b"abc", Stability::Cached).unwrap();
        }
        writes.iter().for_each(assert_written);
        cached.flush().unwrap();
        let mut expected = vec![byte; BLOCK];
        expected[100..103].copy_from_slice(b"abc");
        for number in 0..round {
            assert!(
                read_cached(&*cached, number) == expected,
                "round {round}, block {number}"
            );
            let transfer = Transfer::unbuffered_read(block(number));
            if direct.async_io().unwrap().accepts(transfer) {
                let read = submit(&*direct, transfer, &[]).recv().unwrap();
                assert!(matches!(read, Completion::Read(data) if data == expected));
            }
        }
    }
}

#[test]
fn direct_and_buffered_opens_of_one_file_see_each_others_bytes() {
    apart(
        &[Need::LoopDevice, Need::Fuse, Need::Program("mkfs.xfs")],
        |dir| {
            sh(
                "for kind in ext4 xfs; do truncate -s 300M $kind.image; mkfs.$kind -q $kind.image
               mkdir $kind; mount -o loop $kind.image $kind; done
             mkdir below fuse; bindfs below fuse",
                dir,
            );
            for kind in ["ext4", "xfs", "fuse"] {
                mix(&dir.join(kind));
            }
            sh("umount fuse", dir);
            let file = open(&dir.join("xfs"));
            let at_the_end = submit(&*file, Transfer::unbuffered_read(block(BLOCKS)), &[]);
            assert!(matches!(at_the_end.recv(), Ok(Completion::Declined)));
            let unaligned = Range {
                offset: 512,
                ..block(0)
            };
            let unaligned = Transfer::write(unaligned, Stability::Stable, true);
            assert!(!file.async_io().unwrap().accepts(unaligned));
        },
    );
}

/// Listens, and submits writes when the storage stands still. No thread of it waits for them.
fn be_the_victim(directory: &Path) -> ! {
    let (file, listener) = (
        open(&directory.join("inner")),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    assert_written(&write(&*file, 0, 1));
    sh("fsfreeze --freeze outer", directory);
    let _writes: Vec<_> = (0..BLOCKS).map(|number| write(&*file, number, 2)).collect();
    println!("\nport {}", listener.local_addr().unwrap().port());
    loop {
        std::thread::park();
    }
}

/// Tells whether the exit of a killed process has gone as far as it can: each thread is gone, or
/// sleeps in the kernel without the process's memory.
fn has_settled(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    threads.flatten().all(|thread| {
        let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        !status.contains("VmSize:")
            && (status.contains("State:\tZ") || status.contains("State:\tD"))
    })
}

/// Other nodes take a refused connection for the proof that no write of the node can still arrive.
#[test]
fn a_killed_process_keeps_its_port_until_its_writes_have_ended() {
    let test = "a_killed_process_keeps_its_port_until_its_writes_have_ended";
    if let Some(directory) = std::env::var_os(VICTIM) {
        be_the_victim(Path::new(&directory));
    }
    apart(&[Need::LoopDevice, Need::Program("fsfreeze")], |dir| {
        sh(
            "mkdir outer inner; truncate -s 64M image; mkfs.ext4 -q image; mount -o loop image outer
             truncate -s 32M outer/image; mkfs.ext4 -q -O ^has_journal outer/image
             mount -o loop outer/image inner; dd if=/dev/zero of=inner/disk bs=1M count=1 conv=fsync",
            dir,
        );
        let mut victim = Command::new(std::env::current_exe().unwrap());
        victim
            .args([test, "--exact", "--nocapture"])
            .env(VICTIM, dir);
        let mut victim = victim.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(victim.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok);
        let port: Option<u16> = lines.find_map(|line| line.strip_prefix("port ")?.parse().ok());
        victim.kill().unwrap();
        while !has_settled(victim.id()) {
            std::thread::yield_now();
        }
        let is_open = || port.is_some_and(|port| TcpStream::connect(("127.0.0.1", port)).is_ok());
        let was_open = is_open();
        sh("fsfreeze --unfreeze outer", dir);
        victim.wait().unwrap();
        assert!(was_open && !is_open());
        // The successor's blocks are the last ones.
        let file = open(&dir.join("inner"));
        for number in 0..BLOCKS {
            assert!(read_cached(&*file, number) == [2; BLOCK], "block {number}");
        }
    });
}
