//! Shares a capacity fairly between clients, and between the files of each client.
//!
//! When something is free, it goes to the client that holds least, and there to the file that holds
//! least. A part is kept back from busy files, so that a file with one request does not wait.

mod rotation;

use std::collections::{BTreeMap, btree_map::Entry};

use parking_lot::Mutex;
use smb_types::ClientGuid;
use tokio::sync::oneshot;

use self::rotation::Rotation;

/// The requests of one client for one open file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    client: u64,
    file: u64,
}

/// Stands for many files: its requests are limited only by the capacity.
const NO_FILE: u64 = u64::MAX;

impl Flow {
    /// Work that no client's request is charged for.
    pub(crate) const SERVER: Self = Self {
        client: 0,
        file: NO_FILE,
    };

    /// `file`: the persistent half of the FileId.
    pub(crate) fn new(client: ClientGuid, file: Option<u64>) -> Self {
        let halves = client.0.as_chunks().0.iter();
        Self {
            client: halves.fold(0, |all, half| all ^ u64::from_le_bytes(*half)),
            file: file.unwrap_or(NO_FILE),
        }
    }
}

#[derive(Debug)]
pub(crate) struct FairQueue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    capacity: usize,
    /// Below the capacity: nothing more is admitted, except by `try_take_urgent`.
    bound: Option<usize>,
    used: usize,
    holders: usize,
    given_back: u64,
    by_client: BTreeMap<u64, usize>,
    by_file: BTreeMap<Flow, usize>,
    next_ticket: u64,
    /// By client, by file and by ticket. None of them may be admitted now.
    waiting: Rotation<Rotation<BTreeMap<u64, Waiter>>>,
}

#[derive(Debug)]
struct Waiter {
    cost: usize,
    admit: oneshot::Sender<()>,
}

/// A part of the capacity. Give it to [`FairQueue::give_back`].
#[derive(Debug)]
#[must_use]
pub(crate) struct Held {
    flow: Flow,
    cost: usize,
}

impl Held {
    pub(crate) const fn cost(&self) -> usize {
        self.cost
    }
}

/// Leaves the queue if its future is dropped.
struct Waiting<'a> {
    queue: &'a FairQueue,
    ticket: u64,
    wanted: Option<Held>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some(held) = &self.wanted else { return };
        let mut state = self.queue.0.lock();
        if state.remove_waiter(held.flow, self.ticket).is_none() {
            state.release(held);
            state.admit_waiters();
        }
    }
}

impl FairQueue {
    pub(crate) fn new(capacity: usize) -> Self {
        Self(Mutex::new(State {
            capacity,
            ..State::default()
        }))
    }

    /// Takes a part if the flow may have it now. The last request may exceed the capacity.
    pub(crate) fn try_take(&self, flow: Flow, cost: usize) -> Option<Held> {
        let mut state = self.0.lock();
        state.admits(flow).then(|| state.hold(flow, cost))
    }

    /// The same, whatever the bound is.
    pub(crate) fn try_take_urgent(&self, flow: Flow, cost: usize) -> Option<Held> {
        let mut state = self.0.lock();
        state.has_room_for(flow).then(|| state.hold(flow, cost))
    }

    /// Tells whether the flow holds nothing else, and waits for nothing.
    pub(crate) fn is_only(&self, held: &Held) -> bool {
        let mut state = self.0.lock();
        let files = state.waiting.get_mut(held.flow.client);
        files.and_then(|it| it.get_mut(held.flow.file)).is_none()
            && state.of_file(held.flow) == held.cost
    }

    /// Waits for the flow's turn.
    pub(crate) async fn take(&self, flow: Flow, cost: usize) -> Held {
        let (admit, admitted) = oneshot::channel();
        let ticket = {
            let mut state = self.0.lock();
            if state.admits(flow) {
                return state.hold(flow, cost);
            }
            state.next_ticket += 1;
            let ticket = state.next_ticket;
            let of_file = state.waiting.entry(flow.client).entry(flow.file);
            of_file.insert(ticket, Waiter { cost, admit });
            ticket
        };
        let mut waiting = Waiting {
            queue: self,
            ticket,
            wanted: Some(Held { flow, cost }),
        };
        admitted
            .await
            .expect("a waiter leaves the queue only when it is admitted");
        waiting.wanted.take().expect("it is taken once")
    }

    /// Call it once for each [`Held`].
    pub(crate) fn give_back(&self, held: &Held) {
        self.0.lock().give_back(held);
    }

    /// [`Self::give_back`] with a new capacity and bound.
    pub(crate) fn give_back_and_resize(&self, held: &Held, capacity: usize, bound: Option<usize>) {
        let mut state = self.0.lock();
        (state.capacity, state.bound) = (capacity, bound);
        state.give_back(held);
    }

    /// How many requests hold a part.
    pub(crate) fn holders(&self) -> usize {
        self.0.lock().holders
    }

    pub(crate) fn capacity(&self) -> usize {
        self.0.lock().capacity
    }

    /// A number that changes as long as the queue moves.
    pub(crate) fn progress(&self) -> u64 {
        self.0.lock().given_back
    }
}

impl State {
    fn of_client(&self, client: u64) -> usize {
        self.by_client.get(&client).copied().unwrap_or(0)
    }

    fn of_file(&self, flow: Flow) -> usize {
        self.by_file.get(&flow).copied().unwrap_or(0)
    }

    fn is_below_bound(&self) -> bool {
        self.used < self.bound.unwrap_or(usize::MAX).min(self.capacity)
    }

    fn admits(&self, flow: Flow) -> bool {
        self.is_below_bound() && self.has_room_for(flow)
    }

    /// A file gets at most half. The last quarter is for files that hold nothing, and for clients
    /// that hold less than their part of the rest.
    fn has_room_for(&self, flow: Flow) -> bool {
        let (of_file, common) = (self.of_file(flow), self.capacity - self.capacity / 4);
        let is_below_its_part = || self.of_client(flow.client) * self.by_client.len() < common;
        self.used < self.capacity
            && (of_file == 0
                || flow.file == NO_FILE
                || (of_file < self.capacity / 2 && (self.used < common || is_below_its_part())))
    }

    fn hold(&mut self, flow: Flow, cost: usize) -> Held {
        (self.used, self.holders) = (self.used + cost, self.holders + 1);
        *self.by_client.entry(flow.client).or_default() += cost;
        *self.by_file.entry(flow).or_default() += cost;
        Held { flow, cost }
    }

    fn give_back(&mut self, held: &Held) {
        self.release(held);
        self.given_back += 1;
        self.admit_waiters();
    }

    fn release(&mut self, held: &Held) {
        fn subtract<K: Ord>(entry: Entry<'_, K, usize>, cost: usize) {
            if let Entry::Occupied(mut entry) = entry {
                *entry.get_mut() -= cost;
                if *entry.get() == 0 {
                    entry.remove();
                }
            }
        }
        (self.used, self.holders) = (self.used - held.cost, self.holders - 1);
        subtract(self.by_client.entry(held.flow.client), held.cost);
        subtract(self.by_file.entry(held.flow), held.cost);
    }

    /// The flow whose turn it is. The search ends at the first client or file that holds nothing, so
    /// its cost depends on the capacity, and not on how many wait.
    fn next_flow(&self) -> Option<Flow> {
        fn least(all: impl Iterator<Item = (usize, Flow)>) -> Option<Flow> {
            let mut best: Option<(usize, Flow)> = None;
            for (held, flow) in all {
                best = best
                    .filter(|(least, _)| *least <= held)
                    .or(Some((held, flow)));
                if held == 0 {
                    break;
                }
            }
            best.map(|(_, flow)| flow)
        }
        least(self.waiting.iter().filter_map(|(client, files)| {
            let flows = files.iter().map(|(file, _)| Flow { client, file });
            let admitted = flows.filter(|flow| self.admits(*flow));
            let flow = least(admitted.map(|flow| (self.of_file(flow), flow)))?;
            Some((self.of_client(client), flow))
        }))
    }

    fn admit_waiters(&mut self) {
        while self.is_below_bound()
            && let Some(flow) = self.next_flow()
        {
            let files = self.waiting.move_to_back(flow.client);
            let first = files.move_to_back(flow.file).keys().next().copied();
            let waiter = first.and_then(|ticket| self.remove_waiter(flow, ticket));
            let waiter = waiter.expect("a file in the queue has a waiter");
            // The waiter has its own copy, and gives it back also if it no longer listens.
            _ = self.hold(flow, waiter.cost);
            _ = waiter.admit.send(());
        }
    }

    fn remove_waiter(&mut self, flow: Flow, ticket: u64) -> Option<Waiter> {
        let files = self.waiting.get_mut(flow.client)?;
        let waiters = files.get_mut(flow.file)?;
        let waiter = waiters.remove(&ticket);
        if waiters.is_empty() {
            files.remove(flow.file);
        }
        if files.is_empty() {
            self.waiting.remove(flow.client);
        }
        waiter
    }
}

#[cfg(test)]
mod tests;
