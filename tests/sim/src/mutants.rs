//! The simulator with mutants in the core, of which `--mutants` selects one.

#[path = "main.rs"]
mod program;

fn main() -> anyhow::Result<()> {
    program::main()
}
