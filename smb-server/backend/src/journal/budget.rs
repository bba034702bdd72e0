//! The disk space that all journals of a node may need together, until they are merged.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// What the journals of one node have taken.
#[derive(Debug, Default)]
pub struct Budget(AtomicU64);

/// One journal's part of a [`Budget`]. It is given back when this is dropped.
#[derive(Debug)]
pub struct Allowance {
    budget: Arc<Budget>,
    limit: u64,
    taken: u64,
}

impl Budget {
    /// `limit`: the journal takes no change with which all journals would need more bytes.
    #[must_use]
    pub const fn allowance(self: Arc<Self>, limit: u64) -> Allowance {
        Allowance {
            budget: self,
            limit,
            taken: 0,
        }
    }
}

impl Allowance {
    pub(super) fn take(&mut self, bytes: u64) -> bool {
        let add = |all: u64| all.checked_add(bytes).filter(|sum| *sum <= self.limit);
        let fits = self.budget.0.try_update(Relaxed, Relaxed, add).is_ok();
        self.taken += if fits { bytes } else { 0 };
        fits
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.budget.0.fetch_sub(self.taken, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Change, Target, state::State},
        *,
    };

    #[test]
    fn journals_share_one_budget_that_counts_the_merge_and_the_growth() {
        const MIB: usize = 1 << 20;
        let (budget, data) = (Arc::new(Budget::default()), vec![1; MIB]);
        let journal = || {
            let mut state = State::new();
            state.size = MIB as u64;
            state.allowance = Some(Arc::clone(&budget).allowance(6 * MIB as u64));
            state
        };
        let target = Target {
            inode: 1,
            path: "a".into(),
        };
        let write = |state: &mut State, offset: usize| {
            let change = Change::Write(offset as u64, &data);
            state.enqueue(change, (&target, None), u64::MAX).is_some()
        };
        let [mut first, mut second, mut third] = [(); 3].map(|()| journal());
        assert!(write(&mut first, MIB) && write(&mut second, 0));
        assert!(!write(&mut third, 0) && third.progress().is_full);
        first.close();
        assert!(write(&mut journal(), 0));
        assert!(!write(&mut journal(), 3 * MIB));
    }
}
