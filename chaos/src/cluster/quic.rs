//! SMB over QUIC on a test cluster.

use super::Cluster;
use crate::client::quic::{Issued, SERVER_NAME, TRUSTED, YEAR, await_logon};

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
        for (code, said) in [
            self.command(0, &["cluster", "set", "quic-port=0"]).await?,
            self.set_quic(&TRUSTED.issue(SERVER_NAME, YEAR), &[])
                .await?,
        ] {
            anyhow::ensure!(code == Some(0), "QUIC is not turned on: {said}");
        }
        for node in &self.nodes {
            await_logon(node.smb, &self.identity()).await?;
        }
        Ok(())
    }
}
