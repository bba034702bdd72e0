//! Long work that an operator starts and then polls, such as a check of a share.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;

/// Finished jobs of one kind whose results are kept.
const FINISHED_MAX: usize = 32;

/// A running or finished job.
#[derive(Debug)]
pub struct Job<P, R> {
    /// The job's parameters, and what it reports while it runs.
    pub progress: P,
    result: OnceLock<R>,
}

impl<P, R> Job<P, R> {
    /// The result, or None while the job runs.
    pub fn result(&self) -> Option<&R> {
        self.result.get()
    }
}

/// The jobs of one kind in this process, by their subject `K`, the newest first.
#[derive(Debug)]
pub struct Jobs<K, J>(Mutex<VecDeque<(K, Arc<J>)>>);

impl<K: PartialEq, P: Send + Sync + 'static, R: Send + Sync + 'static> Jobs<K, Job<P, R>> {
    /// Creates a registry without jobs.
    #[must_use]
    pub const fn empty() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// The latest job for a subject.
    pub fn last(&self, subject: &K) -> Option<Arc<Job<P, R>>> {
        let jobs = self.0.lock();
        jobs.iter()
            .find(|(known, _)| known == subject)
            .map(|(_, job)| Arc::clone(job))
    }

    /// Starts a job, or returns the job that is already running for the subject.
    pub fn start<F: Future<Output = R> + Send + 'static>(
        &self,
        subject: K,
        progress: P,
        work: impl FnOnce(Arc<Job<P, R>>) -> F,
    ) -> Arc<Job<P, R>> {
        let mut jobs = self.0.lock();
        if let Some((_, running)) = jobs
            .iter()
            .find(|(known, job)| *known == subject && job.result().is_none())
        {
            return Arc::clone(running);
        }
        let mut finished = 0;
        jobs.retain(|(known, job)| {
            finished += usize::from(job.result().is_some());
            job.result().is_none() || (*known != subject && finished < FINISHED_MAX)
        });
        let job = Arc::new(Job {
            progress,
            result: OnceLock::new(),
        });
        jobs.push_front((subject, Arc::clone(&job)));
        let (own, work) = (Arc::clone(&job), work(Arc::clone(&job)));
        tokio::spawn(async move { drop(own.result.set(work.await)) });
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_running_job_is_joined_and_outlasts_finished_ones() {
        let jobs = Jobs::empty();
        jobs.start(0, "first", |_| std::future::pending());
        for subject in 1..=2 * FINISHED_MAX {
            let job = jobs.start(subject, "short", |_| std::future::ready(subject));
            while job.result().is_none() {
                tokio::task::yield_now().await;
            }
        }
        assert_eq!(
            jobs.start(0, "second", |_| std::future::pending()).progress,
            "first"
        );
        assert!(jobs.last(&FINISHED_MAX).is_none());
        let kept = FINISHED_MAX + 1;
        assert_eq!(jobs.last(&kept).unwrap().result(), Some(&kept));
        assert_eq!(
            jobs.start(kept, "again", |_| std::future::pending())
                .progress,
            "again"
        );
    }
}
