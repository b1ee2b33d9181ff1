//! Reads the code blocks of the manual, and runs those that are for a shell.
//!
//! A shell block has one of two languages:
//!
//! * `sh` has only commands. Each command must succeed.
//! * `console` is a transcript. A command follows `$ `, and must print the lines below it, except
//!   for ids, times, ports and the leader. A command without such lines must succeed.
//!
//! A test takes the blocks of a page from [`runnable_blocks`], prepares what the text around them
//! asks for, gives them to a [`Shell`], and checks their effect on the members.
//!
//! A block that no test runs gives the reason after its language: `sh not-run="needs a registry"`.
//! The suite `tidy` rejects a block that has neither a test nor a reason.
//!
//! A test that generates a table of the manual passes it to [`check_generated_part`].

mod block;
mod generated;
mod output;
mod shell;

pub use block::{Block, Step, parse};
pub use generated::check_generated_part;
pub use shell::{Finished, Shell};

use crate::containers::root;

/// All code blocks of a page, whose path is relative to the root of the repository.
#[track_caller]
pub fn blocks(page: &str) -> Vec<Block> {
    parse(&std::fs::read_to_string(root().join(page)).expect("the page exists"))
}

/// The shell blocks of a page that a test must run.
///
/// # Panics
/// If their number is not `N`, so that a new block cannot go untested.
#[track_caller]
pub fn runnable_blocks<const N: usize>(page: &str) -> [Block; N] {
    let runnable: Vec<Block> = blocks(page).into_iter().filter(Block::is_runnable).collect();
    let count = runnable.len();
    runnable.try_into().unwrap_or_else(|_| panic!("{page} has {count} blocks to run, but its test knows {N}"))
}
