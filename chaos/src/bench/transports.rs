//! Long reads and writes over each transport and with compression. The link is whatever the
//! loopback interface is: `make quic` also runs it with losses, and at 100 Mbit/s.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use serde_json::json;

use super::opens::{Target, tree};
use super::printer::{Printer, median, ratio};
use super::turns::in_turn;
use super::{Scale, Section};
use crate::client::{ClientIdentity, OpenPlan, Try, connection::Dialer};
use crate::cluster::{Cluster, ClusterOptions, PLAIN_SHARE};
use crate::rng::Rng;

const BLOCK_BYTES: u32 = 1 << 20;
const IN_FLIGHT: u64 = 4;

/// Lines like those of a web server's log, and noise.
fn blocks() -> [(&'static str, Bytes); 2] {
    let (mut rng, mut text, mut noise) = (Rng::new(1), Vec::new(), Vec::new());
    while text.len() < BLOCK_BYTES as usize {
        let (host, page, size) = (
            rng.between(1, 40),
            rng.between(1, 200),
            rng.between(1, 9999),
        );
        let line = format!(
            "192.0.2.{host} - - [02/Mar/2026:09:14:03 +0000] \"GET /articles/{page} HTTP/1.1\" 200 \
             {size} \"https://www.example.com/\" \"Mozilla/5.0 (X11; Linux x86_64)\"\n"
        );
        text.extend(line.bytes());
    }
    text.truncate(BLOCK_BYTES as usize);
    (0..BLOCK_BYTES / 8).for_each(|_| noise.extend(rng.next().to_le_bytes()));
    [("text", text.into()), ("noise", noise.into())]
}

/// MiB per second of writing a block again and again, and of reading it.
async fn rates(target: &Target, block: &Bytes, seconds: f64) -> anyhow::Result<[f64; 2]> {
    let (tree, once) = (tree(target).await?, Try::default());
    let request = OpenPlan::read_write("transports.bin").request();
    let file = tree.create(&request, once).await?.file_id;
    let mut rates = [0.0; 2];
    for (rate, writes) in rates.iter_mut().zip([true, false]) {
        let began = Instant::now();
        let lane = async |lane: u64| {
            let (offset, mut blocks) = (lane * u64::from(BLOCK_BYTES), 0);
            while began.elapsed() < Duration::from_secs_f64(seconds) {
                if writes {
                    tree.write(file, offset, block.clone(), once).await?;
                } else {
                    let read = tree.read(file, offset, BLOCK_BYTES, once).await?;
                    anyhow::ensure!(read.ends_with(&block[block.len() - 64..]), "wrong data");
                }
                blocks += 1;
            }
            anyhow::Ok(blocks)
        };
        let blocks: u32 = try_join_all((0..IN_FLIGHT).map(lane)).await?.iter().sum();
        *rate = f64::from(blocks) / began.elapsed().as_secs_f64();
    }
    tree.session.log_off().await?;
    Ok(rates)
}

pub(super) async fn transports(
    printer: Printer,
    scale: &Scale,
    options: &ClusterOptions,
) -> anyhow::Result<()> {
    let notes = [
        "MiB/s of one connection with four requests of 1 MiB in flight. In brackets: to encrypted TCP.",
    ];
    printer.section(Section::Transports, &notes);
    let options = ClusterOptions {
        nodes: 1,
        quic: true,
        ..options.clone()
    };
    let cluster = Cluster::start_signing(&options).await?;
    let tcp = |compression: &[u16]| ClientIdentity {
        dialer: Dialer::default(),
        encrypt: true,
        compression: compression.to_vec(),
        ..cluster.identity()
    };
    let targets = [
        ("encrypted TCP", tcp(&[])),
        ("QUIC, signed", cluster.identity()),
        ("with LZ77", tcp(&[2, 4])),
        ("with LZ4", tcp(&[5, 4])),
    ];
    let targets = targets.map(|(name, identity)| Target {
        name: name.to_owned(),
        address: cluster.nodes[0].smb,
        share: PLAIN_SHARE.to_owned(),
        identity,
    });
    for (data, block) in blocks() {
        let mut rounds = vec![Vec::new(); targets.len()];
        for place in (0..scale.rounds).flat_map(|round| in_turn(targets.len(), round)) {
            rounds[place].push(rates(&targets[place], &block, scale.seconds).await?);
        }
        let medians = |rounds: &[[f64; 2]]| {
            [0, 1].map(|way| median(&rounds.iter().map(|r| r[way]).collect::<Vec<_>>()))
        };
        let base = medians(&rounds[0]);
        for (target, rounds) in targets.iter().zip(&rounds) {
            let ([write, read], name) = (medians(rounds), &target.name);
            let (of_write, of_read) = (ratio(write, base[0]), ratio(read, base[1]));
            let text = format!(
                "{data:<6} {name:<14} write {write:>7.1} ({of_write})   read {read:>7.1} ({of_read})"
            );
            let row =
                json!({"data": data, "transport": name, "write_mib_s": write, "read_mib_s": read});
            printer.row(Section::Transports, &text, row);
        }
    }
    cluster.stop().await
}
