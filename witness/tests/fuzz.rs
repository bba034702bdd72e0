//! The fuzz target of the witness service, on its corpus.

#[path = "../../smb-server/fuzz/entries/witness.rs"]
mod entry;

#[test]
fn the_fuzz_corpus_passes() {
    let corpus = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../smb-server/fuzz/corpus/witness"
    );
    lab::fuzz::replay(corpus, 2000, entry::witness);
}
