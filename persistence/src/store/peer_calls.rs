//! Answers what other nodes ask this one: the one dispatcher.

use std::collections::BTreeMap;
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use persistence_model::NodeId;
use raftstore::{Admission, Admitted, JoinRequest, JoinTrial};

use super::{Parts, Store};
use crate::liveness::failure_detector::ATTEND;
use crate::liveness::unreachable_leader;
use crate::peer::app_message::{AskError, ProgramHandler};
use crate::peer::codec;
use crate::peer::rpc::{Answer, Call};

/// Where calls and joining nodes come in. The replication has it from its start on, before the
/// parts that answer exist.
#[derive(Default)]
pub(super) struct Entrance(OnceLock<Weak<Parts>>);

impl Entrance {
    pub(super) fn open_to(&self, parts: Weak<Parts>) {
        assert!(self.0.set(parts).is_ok(), "a store is started once");
    }

    /// Answers a call of another node.
    pub(super) async fn answer(&self, from: NodeId, call: Vec<u8>) -> Vec<u8> {
        let parts = self.0.get().and_then(Weak::upgrade);
        let answer = match (parts, codec::decode::<Call>(&call)) {
            (Some(parts), Some(call)) => parts.answer(from, call).await,
            (None, _) => Answer::NotMine,
            (_, None) => Answer::Nonsense,
        };
        codec::encode(&answer)
    }
}

impl Admission for Entrance {
    fn admit(&self, request: JoinRequest) -> BoxFuture<'static, Result<Admitted, String>> {
        match self.0.get().and_then(Weak::upgrade) {
            Some(parts) => async move { parts.admissions.admit(request).await }.boxed(),
            None => async { Err("this node is starting or stopping".to_owned()) }.boxed(),
        }
    }

    fn try_out(
        &self,
        trial: JoinTrial,
    ) -> BoxFuture<'static, Result<BTreeMap<u64, String>, String>> {
        match self.0.get().and_then(Weak::upgrade) {
            Some(parts) => async move { parts.admissions.try_out(trial).await }.boxed(),
            None => async { Err("this node is starting or stopping".to_owned()) }.boxed(),
        }
    }
}

impl Store {
    /// Asks the program of a node; a question to this very node goes to its own handler.
    ///
    /// # Errors
    /// The node did not answer within `timeout`, or does not understand.
    pub fn ask_program(
        &self,
        node: NodeId,
        question: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, AskError>> {
        Box::pin(async move { self.parts.messages.ask(node, question, timeout).await })
    }

    /// Names the handler of messages from other nodes' file services. Only the first call counts.
    pub fn answer_services(&self, handler: ProgramHandler) {
        self.parts.services.handle_with(handler);
    }

    /// Asks the file service of a node, outside the log.
    ///
    /// # Errors
    /// The node did not answer within `timeout`, or does not understand.
    pub async fn ask_service(
        &self,
        node: NodeId,
        question: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, AskError> {
        self.parts.services.ask(node, question, timeout).await
    }
}

fn refused(error: impl std::error::Error) -> Answer {
    Answer::Refused(error.to_string())
}

impl Parts {
    async fn answer(&self, from: NodeId, call: Call) -> Answer {
        match call {
            Call::RenewAt { node, .. } if node != from => Answer::Nonsense,
            Call::Unused => Answer::Nonsense,
            Call::RenewAt {
                node,
                incarnation,
                applied,
            } => self.grantor.renew(node, incarnation, Some(applied)).await,
            Call::CatchingUp { applied } => self.grantor.answer_catching_up(from, applied),
            Call::Stalled => {
                (self.grantor.stalled_nodes()).map_or(Answer::NotMine, Answer::StalledNodes)
            }
            Call::Suspect { .. } if self.grantor.own_authority().is_none() => Answer::NotMine,
            Call::Suspect { node } => {
                self.proposer.suspect(node);
                Answer::Done
            }
            Call::Stopped { incarnation } => self.fencing.answer_stopped(from, incarnation),
            Call::MayWrite { incarnation } => self.fencing.answer_may_write(from, incarnation),
            Call::Exited { incarnation } => self.detector.answer_exited(from, incarnation),
            Call::ProbeSender => unreachable_leader::answer_probe(&self.node, from).await,
            Call::Silences => Answer::Silences(self.node.raft.silences()),
            Call::LiveIncarnation => Answer::Live(self.node.live_incarnation(from)),
            Call::ConfirmDead { node, incarnation } => {
                self.fencing.answer_confirmation(node, incarnation).await
            }
            Call::Attend => {
                let stop = &self.node.stop;
                stop.run_until_cancelled(tokio::time::sleep(ATTEND)).await;
                Answer::Done
            }
            Call::Admit {
                secret,
                node_id,
                address,
                public_key,
                about,
            } => {
                let request = JoinRequest {
                    secret,
                    node_id,
                    address,
                    public_key,
                    about,
                };
                self.admissions.admit_for_another(request).await
            }
            Call::Certify { public_key } => self.certificates.certify(from, &public_key).await,
            Call::AuthorityKey => self.certificates.give_key(from).await,
            Call::Certificates => {
                (self.certificates.report().await).map_or_else(refused, Answer::Certificates)
            }
            Call::Leave => {
                self.membership.leave().await;
                Answer::Done
            }
            Call::Program { question } => self.messages.answer(from, question).await,
            Call::Service { question } => self.services.answer(from, question).await,
            Call::Consent { .. } if self.node.replica.inflight.is_incomplete() => {
                Answer::Refused("the previous process may still write".to_owned())
            }
            Call::Consent { grip } => self.proposer.consent(grip).await,
            Call::BringOpens => self.proposer.bring_all().await,
            Call::FindNewcomer { address, mark } => {
                (self.node.raft.finds(&address, mark).await).map_or_else(refused, |()| Answer::Done)
            }
        }
    }
}
