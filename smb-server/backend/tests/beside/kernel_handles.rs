//! A file is opened by its kernel file handle wherever it is, as long as it has a name.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use smb_backend::{Backend, BackendError, ByKernelHandle, OpenHow, PosixBackend, Stability, Want};
use smb_types::CreateDisposition;

use crate::{open_as, p};

#[test]
fn a_file_a_stream_and_a_directory_are_opened_after_a_move_out_of_the_share() {
    let top = tempfile::tempdir().unwrap();
    let at = |path: &str| top.path().join(path);
    fs::create_dir_all(at("share/d")).unwrap();
    let creating = OpenHow {
        disposition: CreateDisposition::OpenIf,
        ..OpenHow::existing(Want::READ_WRITE)
    };
    let first = PosixBackend::open_root(&at("share")).unwrap();
    let files = [r"d\f", r"d\f:s", "d"].map(|name| open_as(&first, name, &creating));
    let [Some(file), Some(stream), Some(directory)] = files.each_ref().map(|it| it.kernel_handle())
    else {
        return lab::lacks("a temporary directory with kernel file handles");
    };
    let keys = files.map(|file| file.key());
    fs::rename(at("share/d"), at("away")).unwrap();

    let (second, was_at) = (PosixBackend::open_root(&at("share")).unwrap(), p("old"));
    let open = |handle: &[u8], stream| {
        let opened = second.open_by_kernel_handle(&ByKernelHandle {
            handle,
            was_at: &was_at,
            stream,
            want: Want::READ_WRITE,
        });
        opened.map(|opened| opened.file)
    };
    if matches!(open(&file, None), Err(BackendError::NotSupported { .. })) {
        return lab::lacks("CAP_DAC_READ_SEARCH");
    }
    let again = [(&file, None), (&stream, Some("s")), (&directory, None)];
    let again = again.map(|(handle, stream)| open(handle, stream).unwrap());
    assert_eq!(again.each_ref().map(|file| file.key()), keys);
    again[0].write_at(0, b"data", Stability::Stable).unwrap();
    assert_eq!(fs::read(at("away/f")).unwrap(), b"data");
    assert_eq!(again[2].names().unwrap(), ["f"]);

    let is_missing =
        |handle, stream| matches!(open(handle, stream), Err(BackendError::NotFound { .. }));
    assert!(is_missing(&file, Some("other")));
    assert!(is_missing(b"no handle", None));
    fs::remove_file(at("away/f")).unwrap();
    assert!(is_missing(&file, None), "deleted and still open");
    drop(again);
    assert!(is_missing(&file, None), "deleted");
}

#[test]
fn a_deleted_file_is_missing_while_another_one_takes_its_inode_number() {
    let top = tempfile::tempdir().unwrap();
    let backend = PosixBackend::open_root(top.path()).unwrap();
    let (file, other, was_at) = (top.path().join("f"), top.path().join("other"), p("f"));
    let open = |handle: &[u8]| {
        let opened = backend.open_by_kernel_handle(&ByKernelHandle {
            handle,
            was_at: &was_at,
            stream: None,
            want: Want::READ_WRITE,
        });
        opened.map(drop)
    };
    for _ in 0..200 {
        fs::write(&file, "").unwrap();
        let handle = open_as(&backend, "f", &OpenHow::existing(Want::READ_WRITE)).kernel_handle();
        let Some(handle) = handle else {
            return lab::lacks("a temporary directory with kernel file handles");
        };
        let opened = open(&handle);
        if matches!(opened, Err(BackendError::NotSupported { .. })) {
            return lab::lacks("CAP_DAC_READ_SEARCH");
        }
        opened.unwrap();
        fs::remove_file(&file).unwrap();
        let is_created = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let created = fs::write(&other, "");
                is_created.store(true, Relaxed);
                created.unwrap();
            });
            while !is_created.load(Relaxed) {
                let found = open(&handle);
                assert!(
                    matches!(found, Err(BackendError::NotFound { .. })),
                    "{found:?}"
                );
            }
        });
        fs::remove_file(&other).unwrap();
    }
}
