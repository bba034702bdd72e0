//! `holdfast ceph-recovery`: a child process of a node that asks the MDS about blocked files, and
//! reads their objects. It changes nothing: a direct write would alter snapshots.

#![allow(unsafe_code, reason = "calls the C interface of librados")]

use std::{
    collections::BTreeMap,
    ffi::{CString, c_char, c_int, c_void},
    io::{self, Write as _},
    ptr,
    sync::atomic::{AtomicPtr, Ordering::Relaxed},
    thread,
    time::Duration,
};

use holdfast_base::exit::{Failure, UNAVAILABLE};
use parking_lot::Mutex;

use super::{
    inode::Inode,
    libcephfs::Mds,
    mds_map::MdsMap,
    wire::{Call, Logon, Objects},
};
use crate::{
    access::Access,
    librados::{Cluster, Connect, Context, Rados, SetNamespace, Transfer, checked, symbol},
};

/// Objects of one file that are probed at once.
const PROBES_MAX: usize = 128;
/// Pause between two reads of the map of the metadata servers.
const MAP_PAUSE: Duration = Duration::from_millis(200);

// The types of rados/librados.h.
type Completion = *mut c_void;
type OpenPool = unsafe extern "C" fn(Cluster, i64, *mut Context) -> c_int;
type NewCompletion = unsafe extern "C" fn(*mut c_void, *const c_void, *mut Completion) -> c_int;
type Stat =
    unsafe extern "C" fn(Context, *const c_char, Completion, *mut u64, *mut c_void) -> c_int;
type OfCompletion = unsafe extern "C" fn(Completion) -> c_int;
type Release = unsafe extern "C" fn(Completion);

struct FileSystem {
    rados: &'static Rados,
    mds: Mds,
    ranks: Vec<CString>,
    file_bytes_max: u64,
    pools: Mutex<BTreeMap<(i64, String), AtomicPtr<c_void>>>,
}

impl FileSystem {
    fn connect(logon: &Logon) -> io::Result<Self> {
        let key = (
            logon.data_user.clone(),
            logon.conf.with_extension("keyring"),
        );
        let rados = Rados::connect_as(Access {
            conf: Some(logon.conf.clone()),
            key: Some(key),
        })?;
        let command = serde_json::json!({"prefix": "fs get", "fs_name": logon.file_system});
        let rados = &*Box::leak(Box::new(rados));
        let map = follow_servers(move || MdsMap::parse(&rados.run(&command.to_string())?))?;
        let name = |rank| CString::new(format!("{}:{rank}", logon.file_system));
        let fs = Self {
            ranks: map.ranks.iter().map(name).collect::<Result<_, _>>()?,
            file_bytes_max: map.file_bytes_max,
            mds: Mds::connect(logon)?,
            rados,
            pools: Mutex::default(),
        };
        // The first command logs on, which must not happen on several threads at once.
        fs.inode(1).map(|_| fs)
    }

    fn answer(&self, call: Call) -> io::Result<Vec<u8>> {
        match call {
            Call::Inode(number) => self.inode(number),
            Call::Size(objects, from, to) => Ok(serde_json::to_vec(&(
                self.end_of_data(&objects, from, to)?,
                self.file_bytes_max,
            ))?),
            Call::Read(objects, offset, length) => self.read(&objects, offset, length),
        }
    }

    fn inode(&self, number: u64) -> io::Result<Vec<u8>> {
        let command =
            serde_json::json!({"prefix": "dump inode", "number": number, "format": "json"})
                .to_string();
        // An empty answer means "not cached", so an unreadable one is passed on.
        let mut unreadable = Vec::new();
        for rank in &self.ranks {
            let dump = self.mds.run(rank, &command)?;
            match Inode::parse(&dump) {
                _ if self.ranks.len() == 1 => return Ok(dump),
                Ok(inode) if inode.is_auth => return Ok(dump),
                Err(_) if !dump.trim_ascii().is_empty() => unreadable = dump,
                Ok(_) | Err(_) => {}
            }
        }
        Ok(unreadable)
    }

    fn pool(&self, objects: &Objects) -> io::Result<Context> {
        let (key, mut pools) = ((objects.pool, objects.namespace.clone()), self.pools.lock());
        if let Some(context) = pools.get(&key) {
            return Ok(context.load(Relaxed));
        }
        let (namespace, mut context) = (CString::new(&*objects.namespace)?, ptr::null_mut());
        // SAFETY: each symbol has the type of its declaration. The context ends with the process.
        unsafe {
            checked(symbol::<OpenPool>(
                self.rados.library,
                c"rados_ioctx_create2",
            )?(
                self.rados.cluster, objects.pool, &raw mut context
            ))?;
            symbol::<SetNamespace>(self.rados.library, c"rados_ioctx_set_namespace")?(
                context,
                namespace.as_ptr(),
            );
        }
        pools.insert(key, context.into());
        Ok(context)
    }

    fn read(&self, objects: &Objects, mut offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let (pool, mut data) = (self.pool(objects)?, vec![0_u8; length]);
        let mut rest = &mut data[..];
        while !rest.is_empty() {
            let (name, within) = (
                name_of(objects, offset / objects.object_bytes),
                offset % objects.object_bytes,
            );
            let in_object = usize::try_from(objects.object_bytes - within).unwrap_or(usize::MAX);
            let part;
            (part, rest) = rest.split_at_mut(in_object.min(rest.len()));
            // SAFETY: the symbol has this type, and the name and the buffer outlive the call.
            or_hole(unsafe {
                symbol::<Transfer>(self.rados.library, c"rados_read")?(
                    pool,
                    name.as_ptr(),
                    part.as_mut_ptr().cast(),
                    part.len(),
                    within,
                )
            })?;
            offset += part.len() as u64;
        }
        Ok(data)
    }

    fn end_of_data(&self, objects: &Objects, from: u64, to: u64) -> io::Result<u64> {
        // An OSD answers requests of this epoch only when it refuses the evicted mount.
        // SAFETY: the symbol has this type, and the cluster is connected.
        checked(unsafe {
            symbol::<Connect>(self.rados.library, c"rados_wait_for_latest_osdmap")?(
                self.rados.cluster,
            )
        })?;
        let numbers = Vec::from_iter(from / objects.object_bytes..=to / objects.object_bytes);
        for numbers in numbers.rchunks(PROBES_MAX) {
            if let Some((number, size)) = numbers
                .iter()
                .zip(self.sizes(objects, numbers)?)
                .rfind(|(_, size)| *size > 0)
            {
                return Ok(from.max(number * objects.object_bytes + size));
            }
        }
        Ok(from)
    }

    fn sizes(&self, objects: &Objects, numbers: &[u64]) -> io::Result<Vec<u64>> {
        let (pool, library, mut sizes) = (
            self.pool(objects)?,
            self.rados.library,
            vec![0; numbers.len()],
        );
        // SAFETY: each symbol has the type of its declaration, and librados copies the names. Every
        // request that has started is awaited before `sizes` is used or dropped.
        let codes = unsafe {
            let create: NewCompletion = symbol(library, c"rados_aio_create_completion2")?;
            let stat: Stat = symbol(library, c"rados_aio_stat")?;
            let wait: OfCompletion = symbol(library, c"rados_aio_wait_for_complete")?;
            let result: OfCompletion = symbol(library, c"rados_aio_get_return_value")?;
            let release: Release = symbol(library, c"rados_aio_release")?;
            let start = |(number, size): (&u64, &mut u64)| {
                let mut completion = ptr::null_mut();
                checked(create(ptr::null_mut(), ptr::null(), &raw mut completion))?;
                checked(stat(
                    pool,
                    name_of(objects, *number).as_ptr(),
                    completion,
                    size,
                    ptr::null_mut(),
                ))
                .map(|()| completion)
            };
            let finish = |completion| {
                wait(completion);
                let code = result(completion);
                release(completion);
                code
            };
            let started = Vec::from_iter(numbers.iter().zip(&mut sizes).map(start));
            Vec::from_iter(started.into_iter().map(|it| it.map(finish)))
        };
        codes
            .into_iter()
            .try_for_each(|code| or_hole(code?))
            .map(|()| sizes)
    }
}

/// Waits until every rank is active. Ends the process when that changes, because a command to an
/// MDS that has died never returns.
fn follow_servers(read: impl Fn() -> io::Result<MdsMap> + Send + 'static) -> io::Result<MdsMap> {
    let mut map = read()?;
    while map.servers.is_none() {
        thread::sleep(MAP_PAUSE);
        map = read()?;
    }
    let servers = map.servers.clone();
    thread::Builder::new().spawn(move || {
        while !read().is_ok_and(|now| now.servers != servers) {
            thread::sleep(MAP_PAUSE);
        }
        // `exit` would run the libraries' destructors under the other threads.
        rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL)
    })?;
    Ok(map)
}

fn name_of(objects: &Objects, number: u64) -> CString {
    CString::new(format!("{:x}.{number:08x}", objects.inode)).expect("no NUL")
}

/// A missing object is a hole.
fn or_hole(code: c_int) -> io::Result<()> {
    checked(code).or_else(|error| {
        (error.kind() == io::ErrorKind::NotFound)
            .then_some(())
            .ok_or(error)
    })
}

fn send(number: u64, answer: Result<Vec<u8>, String>) -> io::Result<()> {
    let (has_failed, bytes) = (answer.is_err(), answer.unwrap_or_else(String::into_bytes));
    let mut output = io::stdout().lock();
    output.write_all(
        [number, has_failed.into(), bytes.len() as u64]
            .map(u64::to_be_bytes)
            .as_flattened(),
    )?;
    output.write_all(&bytes)?;
    output.flush()
}

/// Runs until its input ends.
///
/// # Errors
/// The node is gone.
pub fn run() -> Result<(), Failure> {
    let serve =
        || -> io::Result<()> {
            let mut lines = io::stdin().lines();
            let logon = serde_json::from_str(&lines.next().ok_or(io::ErrorKind::UnexpectedEof)??)?;
            let connected = &*Box::leak(Box::new(
                FileSystem::connect(&logon).map_err(|it| it.to_string()),
            ));
            for line in lines {
                let (number, call) = serde_json::from_str(&line?)?;
                match connected {
                    Ok(fs) => drop(thread::Builder::new().spawn(move || {
                        send(number, fs.answer(call).map_err(|it| it.to_string()))
                    })?),
                    // The next process logs on again.
                    Err(error) => return send(number, Err(error.clone())),
                }
            }
            Ok(())
        };
    serve().map_err(|error| Failure::new(UNAVAILABLE, error.to_string()))
}
