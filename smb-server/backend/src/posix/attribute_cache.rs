//! The attributes that every open reads, kept while their file's change time stands. On CephFS
//! each read is a round trip to ceph-fuse, or a request to the MDS.

use std::{
    collections::HashMap,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use rustix::fs::Statx;

use super::stat::device;
use crate::Result;

/// A file that has not changed for so long shows the next change in its change time, even if the
/// clocks of the machines differ a little.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Whatever the clocks do, nothing is kept for longer.
const KEPT_FOR: Duration = Duration::from_secs(1);
const VALUES_MAX: usize = 4096;
const VALUE_BYTES_MAX: usize = 4096;

/// Device, inode and attribute.
type Key = (u32, u32, u64, &'static str);

#[derive(Debug)]
struct Value {
    bytes: Option<Vec<u8>>,
    changed: (i64, u32),
    until: Instant,
}

/// Keeps nothing by default.
#[derive(Debug, Default)]
pub(super) struct AttributeCache(Option<Mutex<HashMap<Key, Value>>>, Option<(u32, u32)>);

impl AttributeCache {
    /// Keeps the attributes of the files on one device.
    pub(super) fn new(device: Option<(u32, u32)>) -> Self {
        Self(device.map(|_| Mutex::default()), device)
    }

    /// An attribute of the file of which statx has just said `stat`.
    pub(super) fn get(
        &self,
        stat: &Statx,
        name: &'static str,
        read: impl FnOnce() -> Result<Option<Vec<u8>>>,
    ) -> Result<Option<Vec<u8>>> {
        let Some(values) = self
            .0
            .as_ref()
            .filter(|_| self.1 == Some(device(stat)) && is_settled(stat))
        else {
            return read();
        };
        let key = (stat.stx_dev_major, stat.stx_dev_minor, stat.stx_ino, name);
        let (changed, now) = (
            (stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec),
            Instant::now(),
        );
        if let Some(value) = values.lock().get(&key)
            && value.changed == changed
            && now < value.until
        {
            return Ok(value.bytes.clone());
        }
        let bytes = read()?;
        if bytes
            .as_ref()
            .is_none_or(|bytes| bytes.len() <= VALUE_BYTES_MAX)
        {
            let mut values = values.lock();
            if values.len() >= VALUES_MAX {
                values.clear();
            }
            let (bytes, until) = (bytes.clone(), now + KEPT_FOR);
            values.insert(
                key,
                Value {
                    bytes,
                    changed,
                    until,
                },
            );
        }
        Ok(bytes)
    }
}

fn is_settled(stat: &Statx) -> bool {
    u64::try_from(stat.stx_ctime.tv_sec).is_ok_and(|seconds| {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        now.saturating_sub(Duration::new(seconds, stat.stx_ctime.tv_nsec)) >= SETTLED_AFTER
    })
}

#[cfg(test)]
mod tests {
    use rustix::fs::{self, AtFlags, StatxFlags};

    use super::*;

    #[test]
    fn a_value_counts_only_for_the_change_time_at_which_it_was_read() {
        let mut stat = fs::statx(fs::CWD, "/", AtFlags::empty(), StatxFlags::ALL).unwrap();
        let cache = AttributeCache::new(Some(device(&stat)));
        let get = |stat: &Statx, on_disk: u8| {
            let value = cache.get(stat, "user.a", || Ok(Some(vec![on_disk])));
            let mut values = cache.0.as_ref().unwrap().lock();
            values
                .values_mut()
                .for_each(|value| value.until += 3600 * KEPT_FOR);
            value.unwrap().unwrap()[0]
        };
        stat.stx_ctime.tv_sec = 1000;
        assert_eq!((get(&stat, 1), get(&stat, 2)), (1, 1));
        stat.stx_ctime.tv_sec = 999;
        assert_eq!(get(&stat, 3), 3);
        stat.stx_ino += 1;
        assert_eq!(get(&stat, 4), 4);
        // Not yet past by the clock of this machine.
        stat.stx_ctime.tv_sec = i64::from(u32::MAX);
        assert_eq!((get(&stat, 5), get(&stat, 6)), (5, 6));
    }
}
