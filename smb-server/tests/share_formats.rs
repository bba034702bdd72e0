//! The fuzz targets for what the server reads from a share, on their corpus.

#[path = "../fuzz/entries/share.rs"]
mod entry;

use entry::Share;

fn replay(target: &str, rounds: usize, entry: fn(&Share, &[u8])) {
    let corpus = format!("{}/fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
    let share = Share::new();
    lab::fuzz::replay(corpus, rounds, |data| entry(&share, data));
}

#[test]
fn any_acl_is_read_or_counts_as_corrupt() {
    replay("acl", 300, entry::acl);
}

#[test]
fn a_file_with_any_dos_attributes_can_be_used() {
    replay("dos_attributes", 300, entry::dos_attributes);
}

#[test]
fn any_marker_gets_an_owner() {
    replay("marker", 30, entry::marker);
}

#[test]
fn any_large_values_harm_no_other_file() {
    replay("large_values", 20, entry::large_values);
}

#[test]
fn no_journal_without_proof_changes_a_file() {
    replay("journal", 100, entry::journal);
}
