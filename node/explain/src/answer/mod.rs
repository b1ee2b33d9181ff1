//! Defines [`Answer`], the value that is rendered as JSON, as terminal text or as a console page.
//!
//! An answer is an optional [`Conclusion`] followed by [`Block`]s, such as tables and plots. It
//! holds user-supplied text unescaped, because each of the three renderers escapes it differently.

mod conclusion;
pub mod format;
mod json;
mod text;

use machine::{Millis, WatchKind};
use proto::{MemberId, SessionId, ZnodePath, Zxid};

use crate::parameters::Parameters;

pub use conclusion::{Conclusion, Evidence, Tone};

/// The answer to one question.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// The heading.
    pub title: String,
    /// The znode that the heading names. The console links to each of its ancestors.
    pub path: Option<ZnodePath>,
    /// The arguments of the `corral` command that prints the same answer.
    pub command: Vec<String>,
    /// Links and forms that modify the question. They are shown above the conclusion.
    pub controls: Vec<Block>,
    /// The verdict, if the question has one.
    pub conclusion: Option<Conclusion>,
    /// The content below the conclusion.
    pub blocks: Vec<Block>,
    /// The next page of a list. Its parameter `after` is the cursor.
    pub next: Option<Link>,
    /// Whether the answer needs an expensive search, so that the console must not refresh it every
    /// second.
    pub is_costly: bool,
    /// The state that the answer is based on.
    pub source: Source,
}

/// Where an answer comes from, and how current and complete it is.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// The member that answered.
    pub member: MemberId,
    /// The id of the ensemble, and the host of that member; `None` before it has joined one.
    pub ensemble: Option<String>,
    /// Its last zxid.
    pub zxid: Zxid,
    /// `None` if the leader has confirmed that the member's state is current.
    pub old_state: Option<OldState>,
    /// The time since which that member knows who made each change; `None` if its recorder is off.
    pub records_since: Option<Millis>,
    /// The members that did not answer, each with the reason.
    pub(crate) missing: Vec<(MemberId, String)>,
    /// Whether a search stopped early because it reached a limit.
    pub is_partial: bool,
    /// A sentence for each list that is cut.
    pub omissions: Vec<String>,
}

/// Describes the possibly stale state of a member that is partitioned, lagging or leaderless.
#[derive(Clone, Copy, Debug)]
pub struct OldState {
    /// The member that answered.
    pub member: MemberId,
    /// The time of the last command that it has applied; `None` if there is none.
    pub(crate) last_change: Option<Millis>,
    /// The time of the answer.
    pub now: Millis,
}

/// A section of an answer. The name of a block is its key in the JSON.
#[derive(Clone, Debug)]
pub enum Block {
    /// Rows with the same columns.
    Table(Table),
    /// Named values.
    Fields {
        /// The name of the block.
        name: &'static str,
        /// Each value with its name.
        fields: Vec<(&'static str, Cell)>,
    },
    /// Preformatted text, in which whitespace matters.
    Code {
        /// The name of the block.
        name: &'static str,
        /// The text to show.
        text: String,
    },
    /// The totals at the top of the overview.
    Tiles(Vec<Tile>),
    /// Metrics over time.
    Plots(Plots),
    /// A group of blocks.
    Panel(Panel),
    /// The znode tree. Trees, links and forms appear only in the console.
    Tree(Vec<TreeRow>),
    /// Links to other answers, each with its text.
    Links(Vec<(String, Link)>),
    /// A set of alternative links. The one that equals the second field is the current page.
    Choices(Vec<(String, Link)>, Link),
    /// Inputs with a button.
    Form(Form),
}

/// One prominent figure.
#[derive(Clone, Debug)]
pub struct Tile {
    /// The key in the JSON.
    pub name: &'static str,
    /// The current value.
    pub value: Cell,
    /// Its recent values, oldest first. Without any, the tile has no plot.
    pub trend: Vec<Option<f32>>,
}

/// Blocks that the console shows under one heading. `Fields` inside a panel are shown as notes,
/// without their keys.
#[derive(Clone, Debug)]
pub struct Panel {
    /// The name of the block.
    pub name: &'static str,
    /// Links and forms beside the heading.
    pub controls: Vec<Block>,
    /// The blocks inside.
    pub blocks: Vec<Block>,
}

/// One line of the tree of znodes.
#[derive(Clone, Debug)]
pub struct TreeRow {
    /// The path that the row belongs to.
    pub path: ZnodePath,
    /// The root has level 1.
    pub level: usize,
    /// What the row shows.
    pub kind: TreeRowKind,
}

/// What a line of the tree stands for.
#[derive(Clone, Copy, Debug)]
pub enum TreeRowKind {
    /// One znode.
    Znode {
        /// `None` if the viewer may not read the znode.
        children: Option<usize>,
        /// Whether its children are listed below it.
        is_open: bool,
    },
    /// A placeholder for this many children of the znode that are not listed.
    Omitted(usize),
}

/// Rows with the same columns.
#[derive(Clone, Debug)]
pub struct Table {
    /// The name of the block.
    pub name: &'static str,
    /// The JSON key of each column. Keys of durations end in `_ms`.
    pub columns: Vec<String>,
    /// The cells of each row, in the order of the columns.
    pub rows: Vec<Vec<Cell>>,
    /// Whether the rows are only part of a longer list, so that the console cannot sort the whole
    /// list.
    pub is_excerpt: bool,
}

/// One value of a table.
#[derive(Clone, Debug, PartialEq)]
pub enum Cell {
    /// No value.
    Empty,
    /// Plain text.
    Text(String),
    /// A word that the console colours by its tone.
    State(&'static str, Tone),
    /// A whole number.
    Count(i64),
    /// A rate per second.
    Rate(f32),
    /// A size in bytes.
    Bytes(u64),
    /// A duration in microseconds.
    Micros(f32),
    /// A point in time.
    Time(Millis),
    /// A transaction.
    Zxid(Zxid),
    /// The id of a session.
    Session(SessionId),
    /// The path of a znode.
    Path(String),
    /// The address of a client.
    Address(String),
    /// Text that links to another answer.
    Link(String, Link),
}

/// A route with its parameters.
#[derive(Clone, Debug, PartialEq)]
pub struct Link {
    /// The route of the question.
    pub route: String,
    pub(crate) parameters: Vec<(&'static str, String)>,
}

/// Plots that share a time axis.
#[derive(Clone, Debug)]
pub struct Plots {
    /// The time of each point.
    pub times: Vec<Millis>,
    /// The times at which the leader changed.
    pub elections: Vec<Millis>,
    /// The plots, which share these times.
    pub plots: Vec<Plot>,
}

/// Lines with a common scale.
#[derive(Clone, Debug)]
pub struct Plot {
    /// The name of the plotted figure.
    pub name: &'static str,
    /// Converts a value to a cell with the right unit.
    pub cell: fn(f32) -> Cell,
    /// The name of each line, and its value at each time.
    pub lines: Vec<(String, Vec<Option<f32>>)>,
}

/// An HTML form. With the method `GET`, it navigates to another page.
#[derive(Clone, Debug)]
pub struct Form {
    /// The HTTP method.
    pub method: &'static str,
    /// The route, and the parameters that the user cannot change.
    pub target: Link,
    /// The name, label and initial value of each field. The field `data` becomes the request body.
    pub fields: Vec<(&'static str, &'static str, String)>,
    /// The text of the button.
    pub button: String,
}

impl Answer {
    /// An empty answer with a title and the arguments of the equivalent command.
    pub fn new(title: impl Into<String>, command: &[&str]) -> Self {
        let command = command.iter().map(|word| (*word).to_owned()).collect();
        Self { title: title.into(), command, ..Self::default() }
    }

    /// An empty answer with the path of a znode as its title.
    pub(crate) fn about(path: &ZnodePath, command: &[&str]) -> Self {
        Self { path: Some(path.clone()), ..Self::new(path.to_string(), command) }
    }

    /// Adds a table.
    pub(crate) fn add_table(&mut self, name: &'static str, columns: &[&str], rows: Vec<Vec<Cell>>) {
        let columns = columns.iter().map(|column| (*column).to_owned()).collect();
        self.blocks.push(Block::Table(Table { name, columns, rows, is_excerpt: false }));
    }

    /// Marks all tables as parts of longer lists.
    pub fn mark_excerpts(&mut self) {
        let blocks = self.blocks.iter_mut().flat_map(|block| match block {
            Block::Panel(panel) => panel.blocks.as_mut_slice(),
            other => std::slice::from_mut(other),
        });
        for block in blocks {
            if let Block::Table(table) = block {
                table.is_excerpt = true;
            }
        }
    }

    /// The value of `after` that leads to the next page.
    fn cursor(&self) -> Option<&str> {
        self.next.as_ref()?.parameters.iter().find(|(name, _)| *name == "after").map(|(_, after)| &**after)
    }

    /// The blocks, with each panel replaced by the blocks inside it.
    fn flat_blocks(&self) -> impl Iterator<Item = &Block> {
        self.blocks.iter().flat_map(|block| match block {
            Block::Panel(panel) => panel.blocks.as_slice(),
            other => std::slice::from_ref(other),
        })
    }
}

impl std::fmt::Display for OldState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let member = self.member;
        let Some(time) = self.last_change else { return write!(f, "Member {member} has no state yet.") };

        let age = format::millis(self.now - time);
        let time = format::time(time);
        write!(
            f,
            "The data of member {member} may be stale: no leader has confirmed it, \
             and its last update was {age} ago, at {time}."
        )
    }
}

impl Cell {
    /// A cell with the text of a value, or an empty one.
    pub(super) fn text(value: impl std::fmt::Display) -> Self {
        let text = value.to_string();
        if text.is_empty() { Self::Empty } else { Self::Text(text) }
    }

    /// A cell with a whole number.
    pub(super) fn count(value: impl TryInto<i64>) -> Self {
        value.try_into().map_or(Self::Empty, Self::Count)
    }

    /// A cell with a duration in milliseconds.
    pub(super) fn millis(millis: Millis) -> Self {
        Self::Micros(millis as f32 * 1_000.0)
    }

    /// A cell with a measured duration. It is empty for 0, which means that nothing was measured.
    pub(super) fn measured(micros: f32) -> Self {
        if micros > 0.0 { Self::Micros(micros) } else { Self::Empty }
    }

    /// Whether the cell is numeric, so that its column is right-aligned.
    pub(crate) const fn is_number(&self) -> bool {
        matches!(self, Self::Count(_) | Self::Rate(_) | Self::Bytes(_) | Self::Micros(_))
    }

    /// The page that the cell links to, if any.
    pub fn link(&self) -> Option<Link> {
        Some(match self {
            Self::Zxid(zxid) => Link::to("changes").with("zxid", zxid),
            Self::Session(id) => Link::to(format!("sessions/{id}")),
            Self::Path(path) => Link::to("znode").with("path", path),
            Self::Address(address) => Link::to("sessions").with("address", address),
            Self::Link(_, link) => link.clone(),
            _ => return None,
        })
    }
}

impl<T: Into<Self>> From<Option<T>> for Cell {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Empty, Into::into)
    }
}

impl Table {
    /// Whether a column has numbers.
    pub fn has_numbers(&self, column: usize) -> bool {
        self.columns[column].ends_with("_ms")
            || self.rows.iter().any(|row| row.get(column).is_some_and(Cell::is_number))
    }
}

impl Link {
    /// A link without parameters.
    pub fn to(route: impl Into<String>) -> Self {
        Self { route: route.into(), parameters: Vec::new() }
    }

    /// Sets a parameter.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl std::fmt::Display) -> Self {
        match self.parameters.iter_mut().find(|(other, _)| *other == name) {
            Some((_, present)) => *present = value.to_string(),
            None => self.parameters.push((name, value.to_string())),
        }
        self
    }

    /// Carries the named parameters over from the current request, if it has them.
    #[must_use]
    pub(super) fn keeping(self, parameters: &Parameters, names: &[&'static str]) -> Self {
        let present = names.iter().filter_map(|name| Some((*name, parameters.get(name)?)));
        present.fold(self, |link, (name, value)| link.with(name, value))
    }

    /// The route with its encoded query.
    pub fn url(&self) -> String {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.parameters).finish();
        if query.is_empty() { self.route.clone() } else { format!("{}?{query}", self.route) }
    }
}

/// The name of a kind of watch in answers.
pub(super) const fn watch_name(kind: WatchKind) -> &'static str {
    match kind {
        WatchKind::Data => "data",
        WatchKind::Exist => "exists",
        WatchKind::Child => "child",
        WatchKind::Persistent => "persistent",
        WatchKind::Recursive => "recursive",
    }
}
