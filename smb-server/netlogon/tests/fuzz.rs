//! The fuzz target of the calls to a domain controller, on its corpus.

#[path = "../../fuzz/entries/netlogon.rs"]
mod entry;

#[test]
fn the_fuzz_corpus_passes() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus/netlogon");
    lab::fuzz::replay(corpus, 2000, entry::netlogon);
}
