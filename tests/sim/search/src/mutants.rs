//! The search with mutants in the core, of which `--plant` selects one.

#[path = "main.rs"]
mod program;

fn main() -> anyhow::Result<()> {
    program::main()
}
