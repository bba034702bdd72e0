//! The operator's conversion.

use smb_server::apple_double::{Step, convert_tree};

use super::*;

/// What became of each file that has metadata.
async fn convert(share: &Share, start: &str, is_dry_run: bool) -> Result<Vec<String>, NtStatus> {
    let mut steps = Vec::new();
    let report = |path: &RelPath, step| match step {
        Step::Converted => steps.push(format!("{} converted", path.as_str())),
        Step::Skipped(obstacle) => steps.push(format!("{} {}", path.as_str(), obstacle.code())),
        _ => {}
    };
    let start = RelPath::parse_smb(start).unwrap();
    let result = convert_tree(&share.rig.server, "plain", &start, is_dry_run, report).await;
    result.map(|()| steps).map_err(|refusal| refusal.status)
}

#[tokio::test]
async fn a_tree_is_converted_once_and_a_dry_run_changes_nothing() {
    let share = Share::new();
    let large = "x".repeat(300_000);
    std::fs::create_dir(share.at("d")).unwrap();
    share.chmod("d", 0o777);
    share.put("._d", &with_fork("icon"));
    share.put("d/._large", &with_fork(&large));
    share.put("d/large", b"");
    share.put("d/attribute", b"");
    share.put_netatalk("d\\attribute");
    let expected = ["d", "d/attribute", "d/large", "f"].map(|name| format!("{name} converted"));
    assert_eq!(convert(&share, "", true).await.unwrap(), expected);
    assert_eq!(
        ["d", "d/large", "f"].map(|it| share.state(it)),
        [UNTOUCHED; 3]
    );

    assert_eq!(convert(&share, "D", false).await.unwrap(), expected[..3]);
    assert_eq!(convert(&share, "", false).await.unwrap(), expected[3..]);
    assert_eq!(convert(&share, "", false).await.unwrap(), [""; 0]);
    assert_eq!(
        ["d", "d/large", "f"].map(|it| share.state(it)),
        [CONVERTED; 3]
    );
    assert_eq!(share.state("d/attribute"), (false, 1));
    let mut client = share.client().await;
    assert_eq!(contents(&mut client, FORK).await.unwrap(), b"fork");
    assert_eq!(
        streams(&mut client, "d\\large").await,
        [":AFP_AfpInfo:$DATA 60", ":AFP_Resource:$DATA 300000"]
    );
}

#[tokio::test]
async fn obstacles_are_reported_and_their_files_stay() {
    let share = Share::new();
    let mut client = share.client().await;
    share.put("conflict", b"");
    let fork = client.open(&plain("conflict:AFP_Resource")).await;
    client.write(fork, 0, b"older").await.unwrap();
    client.close(fork).await;
    let names = [
        "conflict",
        "in-use",
        "invalid",
        "private",
        "unknown-data",
        "untrusted",
    ];
    for name in names {
        share.put(&format!("._{name}"), &with_fork("fork"));
        share.put(name, b"");
    }
    share.put("._invalid", b"text");
    share.put("._orphan", &with_fork("fork"));
    share.put("._unknown-data", &apple_double(&[(COMMENT, "a")]));
    share.chmod("._private", 0o600);
    share.chmod("untrusted", 0o644);
    client.open(&reading("._in-use")).await;
    client.open(&reading(FORK)).await;
    let mut expected = Vec::from(names.map(|name| format!("{name} {name}")));
    expected.extend(["._orphan orphan", "f in-use"].map(str::to_owned));
    expected.sort();
    for is_dry_run in [true, false] {
        assert_eq!(convert(&share, "", is_dry_run).await.unwrap(), expected);
    }
    for name in names {
        assert_eq!(share.state(name), (true, usize::from(name == "conflict")));
    }
}

#[tokio::test]
async fn links_are_not_followed_and_a_read_only_share_is_refused() {
    let share = Share::new();
    std::fs::create_dir(share.at("d")).unwrap();
    std::os::unix::fs::symlink("..", share.at("d/up")).unwrap();
    std::os::unix::fs::symlink("../f", share.at("d/link")).unwrap();
    assert_eq!(convert(&share, "d", false).await.unwrap(), [""; 0]);
    assert!(convert(&share, "d\\up\\f", false).await.is_err());
    share.rig.set_share("plain", |share| share.read_only = true);
    assert_eq!(
        convert(&share, "", false).await,
        Err(NtStatus::ACCESS_DENIED)
    );
    assert_eq!(convert(&share, "", true).await.unwrap(), ["f converted"]);
    assert_eq!(share.state("f"), UNTOUCHED);
}

#[tokio::test]
async fn an_interrupted_conversion_hides_nothing_and_is_completed() {
    let share = Share::new();
    let mut client = share.client().await;
    let info = contents(&mut client, INFO).await.unwrap();
    std::fs::rename(share.at("._f"), share.at("away")).unwrap();
    for (name, data) in [(INFO, &info[..]), ("f:AppleDouble.partial", b"fo")] {
        let stream = client.open(&plain(name)).await;
        client.write(stream, 0, data).await.unwrap();
        client.close(stream).await;
    }
    std::fs::rename(share.at("away"), share.at("._f")).unwrap();
    assert_eq!(contents(&mut client, FORK).await.unwrap(), b"fork");
    assert_eq!(convert(&share, "f", false).await.unwrap(), ["f converted"]);
    assert_eq!(share.state("f"), CONVERTED);
    assert_eq!(contents(&mut client, FORK).await.unwrap(), b"fork");
}
