//! The simulator with mutants in the core, of which `--mutant` selects one.

#[path = "main.rs"]
mod program;

fn main() -> anyhow::Result<()> {
    program::main()
}
