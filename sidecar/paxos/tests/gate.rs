//! Property: only the storage's completion releases a Promise, an Accepted or a Prepare (docs: design/protocol.md,
//! "Acceptor", "Leader" rule 2). The compiler enforces it for drivers.

#[test]
#[ignore = "suite: simulation"]
fn persist_before_send_is_enforced_at_compile_time() {
    trybuild::TestCases::new().compile_fail("tests/compile_fail/*.rs");
}
