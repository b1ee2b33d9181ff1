//! Finds the code blocks of a Markdown page, and the commands in a shell block.

/// A fenced code block.
#[derive(Clone, Debug)]
pub struct Block {
    /// The last second-level heading above the block.
    pub section: String,
    /// The line of the opening fence, counted from 1.
    pub line: usize,
    /// The first word after the opening fence.
    pub language: String,
    /// The reason why no test runs the block.
    pub not_run: Option<String>,
    /// Everything between the fences, with its indentation.
    pub text: String,
}

/// One command of a shell block.
#[derive(Clone, Debug)]
pub struct Step {
    /// What the reader types. It may have several lines.
    pub command: String,
    /// The output that the page shows.
    pub shown: String,
}

/// The code blocks in the text of a page.
pub fn parse(page: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut section = "";
    let mut lines = (1..).zip(page.lines());

    while let Some((number, line)) = lines.next() {
        if let Some(heading) = line.strip_prefix("## ") {
            section = heading;
        }
        let Some(fence) = line.trim().strip_prefix("```") else { continue };
        let (language, attribute) = fence.split_once(' ').unwrap_or((fence, ""));
        let reason = attribute.strip_prefix("not-run=\"").and_then(|rest| rest.strip_suffix('"'));

        let mut text = String::new();
        for (_, line) in lines.by_ref() {
            if let Some(indentation) = line.trim_end().strip_suffix("```") {
                text.push_str(indentation);
                break;
            }
            text.extend([line, "\n"]);
        }

        blocks.push(Block {
            section: section.to_owned(),
            line: number,
            language: language.to_owned(),
            not_run: reason.filter(|reason| !reason.is_empty()).map(str::to_owned),
            text,
        });
    }
    blocks
}

impl Block {
    /// Whether the block shows commands together with their output.
    pub fn is_transcript(&self) -> bool {
        self.language == "console"
    }

    /// Whether the block is for a shell, and gives no reason against running it.
    pub fn is_runnable(&self) -> bool {
        (self.language == "sh" || self.is_transcript()) && self.not_run.is_none()
    }

    /// The commands of a shell block.
    pub fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = Vec::new();
        for line in self.text.trim().lines().map(str::trim_start) {
            let is_output = self.is_transcript() && !line.starts_with("$ ");
            match steps.last_mut() {
                Some(step) if is_unfinished(&step.command) => step.command.extend(["\n", line]),
                Some(step) if is_output => step.shown.extend([line, "\n"]),
                _ if line.is_empty() || line.starts_with('#') => {}
                _ => {
                    let command = line.trim_start_matches("$ ").to_owned();
                    steps.push(Step { command, shown: String::new() });
                }
            }
        }
        steps
    }
}

/// Whether a command continues on the next line.
fn is_unfinished(command: &str) -> bool {
    let count = |keyword: &str| command.lines().filter(|line| line.ends_with(keyword)).count();
    let is_in_loop = count("; do") > count("done");
    is_in_loop || command.ends_with(['\\', '|']) || command.ends_with("&&")
}
