//! The way in: one command in, one outcome and its events out. Only dispatches.

use crate::class::Class;
use crate::command::{self, Command};
use crate::delegation;
use crate::effects::{CommandResult, Effects, reject};
use crate::id::LogTime;
use crate::outcome::{Applied, Outcome, Rejection};
use crate::state::State;

impl State {
    /// Applies a command at a time that the leader stamped. Deterministic; never panics on what a
    /// command says, only on a broken invariant.
    pub fn apply(&mut self, now: LogTime, command: &Command) -> Applied {
        self.hide_local_opens(true);
        let applied = self.carry_out(now, command);
        self.hide_local_opens(false);
        applied
    }

    /// The same with the class that the command needs here: see [`Command::class`].
    pub fn apply_in_class(&mut self, now: LogTime, command: &Command) -> (Class, Applied) {
        self.hide_local_opens(true);
        let class = command.class(self);
        (class, self.apply(now, command))
    }

    fn carry_out(&mut self, now: LogTime, command: &Command) -> Applied {
        let mut fx = Effects::new(now);
        let command = match command {
            Command::Consented {
                grip,
                shared_ms,
                command,
            } => {
                self.share_delegation(*grip, now, *shared_ms);
                &**command
            }
            command => command,
        };
        let (folder, command) = match command {
            Command::InFolder(folder, command) => (Some(*folder), &**command),
            command => (None, command),
        };
        if let Some((grip, holder)) = self.stands_in_the_way(command, folder) {
            return fx.into_applied(Outcome::Delegated {
                grip,
                node: holder.node,
            });
        }
        self.clear_the_way(&mut fx, command);
        command::node_end::meet(self, &mut fx, command);
        if let Some(file) = self.blocked_by(command, folder) {
            return fx.into_applied(Outcome::MustWait { file });
        }
        let offer = self.offer_before(command);
        let (Ok(outcome) | Err(outcome)) = self.dispatch(&mut fx, command);
        if let Some(before) = offer {
            self.keep_offers(before);
        }
        #[cfg(debug_assertions)]
        if let Err(broken) = self.check_changed() {
            // Not the command itself: some hold hashes of passwords.
            let subject = command.footprint().subject;
            panic!("an invariant is broken by a command about {subject:?}: {broken}");
        }
        fx.into_applied(outcome)
    }

    pub(crate) fn dispatch(&mut self, fx: &mut Effects, command: &Command) -> CommandResult {
        match command {
            Command::ClusterInit {
                net_name,
                server_guid,
            } => command::cluster::init(self, net_name, *server_guid),
            _ if self.cluster.is_none() => reject(Rejection::NotInitialised),
            Command::NodeJoin {
                node,
                name,
                addresses,
                boot_id,
            } => command::node::join(self, fx, *node, name, addresses, boot_id),
            Command::NodeEnd {
                node,
                incarnation,
                at_most,
            } => command::node::end(self, fx, *node, *incarnation, *at_most),
            Command::NodeDrain { node, on } => command::node::drain(self, fx, *node, *on),
            Command::NodeRemove { node } => command::node::remove(self, fx, *node),
            Command::SessionOpen {
                session,
                node,
                incarnation,
                client_guid,
                user,
                user_name,
                client_address,
                previous_session,
            } => {
                let record = crate::record::Session {
                    id: *session,
                    node: *node,
                    incarnation: *incarnation,
                    client_guid: *client_guid,
                    user: std::sync::Arc::new(user.clone()),
                    user_name: user_name.as_str().into(),
                    client_address: client_address.as_str().into(),
                    opened_at: fx.now,
                };
                command::session::open(self, fx, record, *previous_session)
            }
            Command::OpenFile(r) => command::open::open_file(self, fx, r),
            Command::ReserveOpen(r) => command::open::reserve(self, fx, r),
            Command::ConfirmOpen {
                open,
                file,
                create_action,
                is_directory,
                by,
            } => command::confirm::confirm(
                self,
                fx,
                *open,
                *file,
                *create_action,
                *is_directory,
                *by,
            ),
            Command::AbortOpen { open, by } => command::confirm::abort(self, fx, *open, *by),
            Command::CloseOpen { open, by } => command::close::close(self, fx, *open, *by),
            Command::DeleteDone { delete } => command::delete::done(self, fx, *delete),
            Command::SetDeletePending { open, on, by } => {
                command::delete::set_pending(self, fx, *open, *on, *by)
            }
            Command::Lock {
                open,
                elements,
                fail_immediately,
                sequence,
                by,
            } => command::lock::lock(self, fx, *open, elements, *fail_immediately, *sequence, *by),
            Command::Unlock {
                open,
                ranges,
                sequence,
                by,
            } => command::lock::unlock(self, fx, *open, ranges, *sequence, *by),
            Command::BreakForIo {
                file,
                by_open,
                kind,
            } => command::caching::break_for_io(self, fx, *file, *by_open, *kind),
            Command::LeaseAck {
                client_guid,
                key,
                state,
            } => command::caching::lease_ack(self, fx, *client_guid, *key, *state),
            Command::OplockAck { open, level, by } => {
                command::caching::oplock_ack(self, fx, *open, *level, *by)
            }
            Command::BreakUndeliverable { target } => {
                command::caching::undeliverable(self, fx, *target)
            }
            Command::DirectoryChanged { parent, by } => {
                command::caching::directory_changed(self, fx, *parent, *by)
            }
            Command::RenameIntent {
                open,
                new_path,
                replace,
                target,
                claim,
                by,
            } => {
                let to = command::rename::NewPlace {
                    path: new_path,
                    replace: *replace,
                    target: *target,
                    claim: *claim,
                };
                command::rename::intent(self, fx, *open, &to, *by)
            }
            Command::ClaimName { open, claim, by } => {
                command::claim::claim(self, fx, *open, *claim, *by)
            }
            Command::RenameDone { open, done, by } => {
                command::rename::done(self, fx, *open, *done, *by)
            }
            Command::StreamRenamed { open, file, by } => {
                command::stream_rename::renamed(self, fx, *open, *file, *by)
            }
            Command::ReclaimOpen(r) => command::reclaim::reclaim(self, fx, r),
            Command::DisconnectOpens { session, why } => {
                command::disconnect::disconnect(self, fx, *session, why)
            }
            Command::Expire { at_most } => command::expire::expire(self, fx, *at_most),
            Command::SetResilient {
                open,
                timeout_ms,
                by,
            } => command::durability::set_resilient(self, fx, *open, *timeout_ms, *by),
            Command::ReportWrites(reports) => command::cached_writes::report(self, fx, reports),
            Command::RecordKernelHandles(handles) => {
                Ok(command::kernel_handle::record(self, handles))
            }
            Command::RecordHandle(handle) => command::handle_state::record(self, handle),
            Command::Freshness(change) => command::freshness::apply(self, fx, change),
            Command::SetOpenClass { .. } => {
                crate::effects::refuse(smb_types::NtStatus::NOT_SUPPORTED)
            }
            Command::EndReplay { open, by } => {
                command::durability::end_replay(self, fx, *open, *by)
            }
            Command::ShareAdd {
                name,
                settings,
                placement,
            } => command::share::add(self, fx, name, settings, *placement),
            Command::ShareChange {
                share,
                settings,
                instead_of,
            } => command::share::change(self, fx, *share, settings, instead_of),
            Command::ShareRemove { share } => command::share::remove(self, fx, *share),
            Command::UserAdd {
                name,
                nt_hash,
                sid,
                unix,
            } => command::user::add(self, fx, name, *nt_hash, sid.as_ref(), *unix),
            Command::UserMap { name, unix } => command::user::map(self, fx, name, *unix),
            Command::UserSetPassword { name, nt_hash } => {
                command::user::set_password(self, fx, name, *nt_hash)
            }
            Command::UserEnable { name, enabled } => {
                command::user::enable(self, fx, name, *enabled)
            }
            Command::UserRemove { name } => command::user::remove(self, fx, name),
            Command::GroupAdd { name, comment, gid } => {
                command::group::add(self, fx, (name, None), comment, *gid)
            }
            Command::GroupChange { name, comment, gid } => {
                command::group::change(self, fx, name, comment.as_deref(), *gid)
            }
            Command::GroupRemove { name } => command::group::remove(self, fx, name),
            Command::GroupMember { group, member, on } => {
                command::group::member(self, fx, group, member, *on)
            }
            Command::TokenAdd { hash, ttl_ms } => command::token::add(self, fx, *hash, *ttl_ms),
            Command::TokenUse { hash } => command::token::spend(self, fx, *hash),
            Command::ShareMove {
                share,
                to,
                instead_of,
            } => command::share::give(self, fx, *share, *to, *instead_of),
            Command::AdminTokenAdd(token) => command::admin_token::add(self, token),
            Command::AdminTokenRemove { name } => command::admin_token::remove(self, name),
            Command::SessionClose { session } => {
                command::disconnect::end_by_operator(self, fx, *session)
            }
            Command::OpenClose { open } => command::close::by_operator(self, fx, *open),
            Command::ClientBlock { network, reason } => {
                command::block::add(self, fx, *network, reason)
            }
            Command::ClientUnblock { network } => command::block::remove(self, *network),
            Command::ClusterSet {
                settings,
                instead_of,
            } => command::cluster::set(self, fx, settings, instead_of),
            Command::DomainSet { domain, instead_of } => {
                command::domain::set(self, fx, domain.as_deref(), instead_of.as_deref())
            }
            Command::DateNote(mark) => command::dates::note(self, *mark),
            Command::Delegate {
                node,
                incarnation,
                files,
            } => delegation::apply::delegate(self, fx, *node, *incarnation, files),
            Command::BringOpens {
                node,
                incarnation,
                opens,
                files,
                back,
            } => {
                let granted = delegation::apply::Granted { opens, files };
                delegation::apply::bring(self, fx, (*node, *incarnation), &granted, back)
            }
            Command::Flush(flush) => delegation::apply::flush(self, fx, flush, &[]),
            Command::FlushWithSequences(flush, sequences) => {
                delegation::apply::flush(self, fx, flush, sequences)
            }
            Command::Address(change) => command::address::apply(self, fx, change),
            Command::Snapshot(share, change) => command::snapshot::apply(self, fx, *share, change),
            Command::Shadow(set, step) => command::shadow::apply(self, fx, *set, step),
            Command::Fence(change) => command::fence::apply(self, fx, change),
            Command::ReclaimWaits(session, share, open) => {
                command::reclaim_wait::wait(self, fx, *session, *share, *open)
            }
            Command::ShareOptionSet(share, option, on) => {
                command::share_option::set(self, fx, *share, option, *on)
            }
            Command::ClusterOptionSet(option, on) => {
                Ok(command::share_option::set_of_cluster(self, fx, option, *on))
            }
            Command::ClusterKeyCreate(key) => Ok(command::cluster_key::create(self, *key)),
            Command::Volume(share, change) => command::volume::apply(self, fx, *share, change),
            Command::ShareDefine(share) => command::share_definition::apply(self, fx, share),
            Command::Configure(change) => command::configure::apply(self, fx, change),
            Command::Keytab(node, has_one) => Ok(self.report_keytab(*node, *has_one)),
            Command::Incident(change) => command::incident::apply(self, fx, *change),
            Command::Storage(change) => command::storage::apply(self, fx, change),
            Command::Journal(change) => command::storage::journal::apply(self, fx, change),
            // One consent and one folder go with one command.
            Command::Consented { .. } | Command::InFolder(..) => reject(Rejection::Changed),
            Command::LogonFailed { name } => command::user::logon_failed(self, fx, name),
            Command::LogonSucceeded { name } => command::user::logon_succeeded(self, name),
            Command::UserUnlock { name } => command::user::unlock(self, fx, name),
            Command::ShareReport {
                node,
                by,
                share,
                trouble,
            } => command::share::report(self, fx, *node, *by, *share, *trouble),
            Command::NodeListen {
                node,
                by,
                add,
                remove,
            } => command::node::listen(self, fx, *node, *by, add, remove),
        }
    }
}
