//! `support-bundle`: one archive with what a bug report needs, from every node that answers.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::PathBuf,
    time::Duration,
};

use admin_api::{
    routes::{
        GetAddresses, GetCertificates, GetDoctor, GetDomain, GetFailovers, GetMetrics, GetNodes,
        GetStatus, GetSupport, GetWitness,
    },
    support::NodeFiles,
};
use clap::Args;
use flate2::{Compression, write::GzEncoder};
use holdfast_base::{
    config::Config,
    exit::{Failure, IO, NO_PERMISSION, UNAVAILABLE},
};
use holdfast_cli::{
    client::AdminClient,
    command::{
        apply,
        args::LookArgs,
        output::{say, say_json, warn},
    },
};
use holdfast_monitor::support::{
    files::{self, Files},
    redact::redact,
};
use indicatif::ProgressBar;
use serde::Serialize;

use super::new_file::NewFile;

/// The routes whose answers are in a bundle.
const ROUTES: [&str; 8] = [
    GetStatus::PATH,
    GetNodes::PATH,
    GetFailovers::PATH,
    GetWitness::PATH,
    GetAddresses::PATH,
    GetCertificates::PATH,
    GetDomain::PATH,
    GetDoctor::PATH,
];

/// `support-bundle`.
#[derive(Debug, Args)]
pub struct SupportBundleArgs {
    /// Node and format.
    #[command(flatten)]
    pub look: LookArgs,
    /// The new file [default: holdfast-support-DATE-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

#[derive(Default, Serialize)]
struct Bundle {
    file: PathBuf,
    /// The parts that could not be collected, with the reason.
    missing: BTreeMap<String, String>,
    #[serde(skip)]
    files: Files,
}

/// Writes the bundle. Parts that are not available are named, and are no error.
///
/// # Errors
/// The caller is no operator, or the file cannot be written.
pub fn run(args: &SupportBundleArgs) -> Result<(), Failure> {
    let (at, client) = (&args.look.at, AdminClient::of(&args.look.at));
    let file = NewFile::prepare(args.output.as_deref(), "support", "tar.gz")?;
    let (mut bundle, progress) = (Bundle::default(), ProgressBar::new_spinner());
    progress.enable_steady_tick(Duration::from_millis(200));
    let collected = client.and_then(|client| bundle.collect(&client, &progress));
    progress.finish_and_clear();
    match collected {
        Ok(()) => {}
        Err(failure) if failure.code == NO_PERMISSION || at.node.is_some() => return Err(failure),
        Err(failure) => {
            bundle.add("cluster", Err(failure));
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let runtime = runtime.map_err(|e| Failure::new(UNAVAILABLE, e.to_string()))?;
            let config = Config::read(&at.config).ok();
            bundle.add_directory(
                "this-machine",
                runtime.block_on(files::of_machine(config.as_ref())),
            );
        }
    }
    let missing: Vec<_> = (bundle.missing.iter())
        .map(|(part, because)| format!("{part} is missing: {because}"))
        .collect();
    bundle.add("missing.txt", Ok(missing.join("\n")));
    // Nodes redact their own files. This covers the files that this command has collected.
    redact(&mut bundle.files);
    bundle.file = file.write(|out| archive(&bundle.files, out))?;
    if args.look.json {
        return say_json(&bundle);
    }
    missing.iter().for_each(|line| warn(line));
    say(&format!("wrote {}", bundle.file.display()));
    say("It has no passwords or keys, but it names users, clients and files.");
    Ok(())
}

impl Bundle {
    fn collect(&mut self, client: &AdminClient, progress: &ProgressBar) -> Result<(), Failure> {
        progress.set_message("collecting logs");
        client.values(GetSupport::PATH, None::<&()>, |node: NodeFiles| {
            let name = format!("node-{}", node.node);
            self.add_directory(&name, node.files);
            self.missing.extend(node.error.map(|error| (name, error)));
            true
        })?;
        for path in ROUTES {
            let route = path.rsplit('/').next().unwrap_or(path);
            progress.set_message(format!("collecting {route}"));
            let answer = client.get::<serde_json::Value>(path);
            self.add(
                &format!("{route}.json"),
                answer.map(|value| format!("{value:#}\n")),
            );
        }
        self.add("export.toml", apply::export_text(client));
        let read = |body| io::read_to_string(body).map_err(|e| Failure::new(IO, e.to_string()));
        self.add(
            "metrics.txt",
            client.stream(GetMetrics::PATH).and_then(read),
        );
        Ok(())
    }

    fn add(&mut self, name: &str, text: Result<String, Failure>) {
        match text {
            Ok(text) => self.files.insert(name.to_owned(), text),
            Err(failure) => self.missing.insert(name.to_owned(), failure.message),
        };
    }

    fn add_directory(&mut self, directory: &str, files: Files) {
        let within = |(name, text)| (format!("{directory}/{name}"), text);
        self.files.extend(files.into_iter().map(within));
    }
}

fn archive(files: &Files, out: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(out, Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(holdfast_base::clock::unix_s(std::time::SystemTime::now()));
        archive.append_data(
            &mut header,
            format!("holdfast-support/{name}"),
            text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish().map(drop)
}
