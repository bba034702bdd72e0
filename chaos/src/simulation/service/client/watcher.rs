//! A client that watches a directory at one node and makes files in it at another. For each it must
//! get the name, or be told to list again, or lose its connection: never silence.

use std::time::Duration;

use smb_proto::info::NotifyAction;

use super::{Client, SHARE};
use crate::client::{ClientError, DirectoryWatch, Notice, OpenPlan, Session, Tree, Try};

/// Longer than a node takes to find out that another one is silent, and to ask it again.
const SILENCE_MAX_S: usize = 20;

impl Client {
    pub(super) async fn watch(mut self) {
        let (mut previous, mut made) = ([0, 0], 0);
        loop {
            // New sessions end the former ones, and their opens with them.
            let sessions = [
                self.log_on(&mut previous[0]).await,
                self.log_on(&mut previous[1]).await,
            ];
            let is_last = !self.goes_on();
            if !is_last {
                // An error is the end of a connection.
                _ = self.watch_changes(&sessions, &mut made).await;
            }
            sessions
                .iter()
                .for_each(|session| session.connection.sever());
            if is_last {
                return;
            }
        }
    }

    pub(super) async fn log_on(&mut self, previous: &mut u64) -> Session {
        loop {
            self.pause(50).await;
            let address = self.any_node();
            if let Ok((session, _breaks)) =
                Session::connect(address, &self.identity, *previous).await
            {
                *previous = session.session_id;
                return session;
            }
        }
    }

    async fn watch_changes(
        &mut self,
        sessions: &[Session; 2],
        made: &mut u32,
    ) -> Result<(), ClientError> {
        let here = Tree::connect(&sessions[0], "HOLDFAST", SHARE).await?;
        let there = Tree::connect(&sessions[1], "HOLDFAST", SHARE).await?;
        let mut watch = DirectoryWatch::start(&here, "watched", false).await?;
        while self.goes_on() {
            *made += 1;
            watch.drain();
            let plan = OpenPlan::read_write(&format!("watched\\{made}"));
            let file = there.create(&plan.request(), Try::default()).await?;
            there.close(file.file_id, Try::default()).await?;
            let added = Notice::Named(NotifyAction::Added, made.to_string());
            let mut silent_s = 0;
            loop {
                match tokio::time::timeout(Duration::from_secs(1), watch.next()).await {
                    Ok(None) => return Err(ClientError::Lost),
                    Ok(Some(notice)) if notice == added || notice == Notice::ListAgain => break,
                    Ok(Some(_)) => {}
                    Err(_) if silent_s == SILENCE_MAX_S => {
                        let silence = ClientError::Protocol("a change at another node is not told");
                        self.broke(&plan.path, &silence);
                        return Err(silence);
                    }
                    Err(_) => {
                        here.session.echo().await?;
                        silent_s += 1;
                    }
                }
            }
            self.pause(200).await;
        }
        Ok(())
    }
}
