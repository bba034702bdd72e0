//! SMB over QUIC on a test cluster.

use std::time::Duration;

use super::Cluster;
use crate::client::{
    Session,
    quic::{Issued, SERVER_NAME, TRUSTED},
};

impl Cluster {
    /// Runs `holdfast quic set` with a certificate and further options.
    pub async fn set_quic(
        &self,
        issued: &Issued,
        options: &[&str],
    ) -> anyhow::Result<(Option<i32>, String)> {
        let [certificate, key] = ["quic.pem", "quic.key"].map(|name| self.directory().join(name));
        std::fs::write(&certificate, issued.certificate.pem())?;
        std::fs::write(&key, issued.key.serialize_pem())?;
        let [certificate, key] = [certificate, key].map(|path| path.display().to_string());
        let set = ["quic", "set", "--certificate", &certificate, "--key", &key];
        self.command(0, &[&set, options].concat()).await
    }

    /// Has each node serve QUIC at the number of its SMB port, and waits until they do.
    pub(super) async fn start_quic(&self) -> anyhow::Result<()> {
        let year = Duration::from_secs(365 * 24 * 3600);
        for (code, said) in [
            self.command(0, &["cluster", "set", "quic-port=0"]).await?,
            self.set_quic(&TRUSTED.issue(SERVER_NAME, year), &[])
                .await?,
        ] {
            anyhow::ensure!(code == Some(0), "QUIC is not turned on: {said}");
        }
        for node in &self.nodes {
            let (identity, mut tries) = (self.identity(), 0);
            loop {
                match Session::connect(node.smb, &identity, 0).await {
                    Ok((session, _)) => break session.log_off().await?,
                    Err(error) if tries == 10 => return Err(error.into()),
                    Err(_) => tries += 1,
                }
            }
        }
        Ok(())
    }
}
