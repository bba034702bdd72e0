//! What stores ask each other beside the log: renewals, suspicions, certificates.

use persistence_model::{Grip, Incarnation, NodeId};
use raftstore::Reach;
use raftstore::pki::CertificateFacts;
use serde::{Deserialize, Serialize};

/// A question to another node. New ones are added at the end: the position is part of the format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Call {
    /// No node sends it. It keeps the positions of the others.
    Unused,
    /// Another node believes that a node is dead: look at its port now.
    Suspect { node: NodeId },
    /// Answered after a while, and cut off when the process dies.
    Attend,
    /// A node that joins came to the sender, which does not hold the authority: redeem its token
    /// and make its certificate.
    Admit {
        secret: [u8; 32],
        node_id: Option<u64>,
        address: String,
        public_key: Vec<u8>,
        about: Vec<u8>,
    },
    /// The sender wants a new certificate for itself.
    Certify { public_key: Vec<u8> },
    /// Which certificate do you show, whom do you trust?
    Certificates,
    /// You are about to be removed: stop serving, and do not begin again.
    Leave,
    /// A question of the sender's program.
    Program { question: Vec<u8> },
    /// As `Renew`, from a node that says up to where it has applied the log.
    RenewAt {
        node: NodeId,
        incarnation: Incarnation,
        applied: u64,
    },
    /// The sender serves no client before it has caught up, and has come to this entry.
    CatchingUp { applied: u64 },
    /// Which nodes apply nothing although the log has more, and why?
    Stalled,
    /// A node that wants to join says that it listens there, and shows this mark: do you reach it?
    FindNewcomer { address: String, mark: [u8; 16] },
    /// The sender has to decide about a file that is delegated to you: use that delegation no more.
    Consent { grip: Grip },
    /// Bring what you have opened by yourself into the records.
    BringOpens,
    /// A message of the sender's file service; answered as `Program` is.
    Service { question: Vec<u8> },
    /// An operator vouches that this silent node is off: declare it dead without its fence.
    ConfirmDead {
        node: NodeId,
        incarnation: Incarnation,
    },
    /// This incarnation of the sender has stopped serving and has no I/O left: it needs no fence.
    Stopped { incarnation: Incarnation },
    /// Which incarnation of the sender is live? The sender has asked to join, and may lack the log.
    LiveIncarnation,
    /// The sender is a member, and lacks the key of the authority that issues certificates.
    AuthorityKey,
    /// This incarnation of the sender renews no lease any more, but has I/O in progress.
    MayWrite { incarnation: Incarnation },
    /// The process of this incarnation of the sender has exited, and has abandoned no change.
    Exited { incarnation: Incarnation },
    /// Can you connect to the sender? Answered with `Done` or `Refused`.
    ProbeSender,
    /// For how long have you got no request from each node?
    Silences,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The lease runs for so long from the moment at which it was asked for; a node that is set to
    /// less takes less.
    Renewed { lease_ms: u64 },
    /// That incarnation has ended: stop serving and begin a new one.
    Over,
    /// Ask the leader, or ask again.
    NotMine,
    /// It will be, or was, done.
    Done,
    /// The call makes no sense.
    Nonsense,
    /// What the joining node is given.
    Admitted {
        node_id: u64,
        certificate_pem: String,
        authorities_pem: String,
    },
    /// The new certificate, and the authority that issued it.
    Certified {
        certificate_pem: String,
        authority_pem: String,
    },
    /// The requested report.
    Certificates(CertificateReport),
    /// It was not done, for this reason.
    Refused(String),
    /// What the program answered.
    Program { answer: Vec<u8> },
    /// The sender has applied nothing for longer than a lease, and the log has more: it gets no
    /// lease. Why, as far as that is known.
    Stalled(String),
    /// The nodes of which that is so.
    StalledNodes(Vec<(NodeId, String)>),
    /// The sender's live incarnation.
    Live(Option<Incarnation>),
    /// The authority that issues certificates.
    AuthorityKey {
        certificate_pem: String,
        key_pem: SecretText,
    },
    /// The requested report.
    Silences(raftstore::Silences),
}

/// A text that is never logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretText(pub(crate) String);

impl std::fmt::Debug for SecretText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secret)")
    }
}

/// What a node shows, and whom it trusts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateReport {
    /// The node's certificate.
    pub certificate: CertificateFacts,
    /// The authority that issued it.
    pub issuer: [u8; 32],
    /// The authorities that it trusts.
    pub trusted: Vec<CertificateFacts>,
    /// The authority whose key it holds.
    pub holds: Option<[u8; 32]>,
}

impl CertificateReport {
    /// Whether the node can make certificates: it holds the authority that issues them now.
    pub(crate) fn holds_authority(&self, active: Option<[u8; 32]>) -> bool {
        self.holds
            .is_some_and(|held| active.is_none_or(|active| active == held))
    }
}

/// Why a member does not answer, for people.
pub(crate) fn silence(reach: &Reach) -> String {
    match reach {
        Reach::Answers { .. } => "it answers".to_owned(),
        Reach::Refused => "its process is not running".to_owned(),
        Reach::Unreachable(because) => because.clone(),
        Reach::Silent => "no answer".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::codec::{decode, encode};

    #[test]
    fn calls_read_back_and_nonsense_is_refused() {
        for call in [
            Call::ConfirmDead {
                node: NodeId(3),
                incarnation: Incarnation(70_000),
            },
            Call::Program {
                question: vec![1, 2],
            },
        ] {
            assert_eq!(decode::<Call>(&encode(&call)), Some(call));
        }
        // Nodes of other versions read these: positions stay.
        assert_eq!(encode(&Call::Program { question: vec![7] }), [7, 1, 7]);
        assert_eq!(encode(&Answer::Program { answer: vec![7] }), [9, 1, 7]);
        let renewal = Call::RenewAt {
            node: NodeId(3),
            incarnation: Incarnation(4),
            applied: 5,
        };
        assert_eq!(encode(&renewal), [8, 3, 4, 5]);
        assert_eq!(encode(&Call::CatchingUp { applied: 5 }), [9, 5]);
        assert_eq!(encode(&Call::Stalled), [10]);
        assert_eq!(encode(&Answer::Stalled("x".to_owned())), [10, 1, b'x']);
        let nodes = vec![(NodeId(3), "x".to_owned())];
        assert_eq!(encode(&Answer::StalledNodes(nodes)), [11, 1, 3, 1, b'x']);
        let find = Call::FindNewcomer {
            address: "a".to_owned(),
            mark: [7; 16],
        };
        assert_eq!(encode(&find)[..4], [11, 1, b'a', 7]);
        let grip = Grip {
            file: None,
            grant: 5,
        };
        assert_eq!(encode(&Call::Consent { grip }), [12, 0, 5]);
        assert_eq!(encode(&Call::BringOpens), [13]);
        assert_eq!(encode(&Call::Service { question: vec![7] }), [14, 1, 7]);
        let confirm = Call::ConfirmDead {
            node: NodeId(3),
            incarnation: Incarnation(4),
        };
        assert_eq!(encode(&confirm), [15, 3, 4]);
        let incarnation = Incarnation(4);
        assert_eq!(encode(&Call::Stopped { incarnation }), [16, 4]);
        assert_eq!(encode(&Call::LiveIncarnation), [17]);
        assert_eq!(encode(&Call::MayWrite { incarnation }), [19, 4]);
        assert_eq!(encode(&Call::Exited { incarnation }), [20, 4]);
        assert_eq!(encode(&Call::ProbeSender), [21]);
        assert_eq!(encode(&Call::Silences), [22]);
        assert_eq!(encode(&Answer::Live(Some(incarnation))), [12, 1, 4]);
        for answer in [Answer::Over, Answer::Renewed { lease_ms: 70_000 }] {
            assert_eq!(decode::<Answer>(&encode(&answer)), Some(answer));
        }
        for bad in [&[][..], &[11], &[99], &[1], &[2, 0], &[255; 40]] {
            assert_eq!(decode::<Call>(bad), None, "{bad:?}");
        }
    }
}
