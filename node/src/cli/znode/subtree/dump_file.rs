//! Writes and reads a dump, which has one JSON document per line so that `grep` and `jq` work.
//!
//! ```text
//! {"corral_dump":2,"root":"/app","time":"…","has_kinds":true,"is_stale":false,"omitted":[]}
//! {"path":"/app","acl":[["world","anyone",31]],"kind":"persistent","counter":1,"version":3}
//! {"path":"/app/a","data":"text","acl":[["world","anyone",31]],"kind":{"ttl_ms":500},"counter":0}
//! {"znodes":2,"crc32":1234567890}
//! ```
//!
//! Data that is not UTF-8 goes into `data_base64`, and null data has neither key. The checksum
//! covers all earlier lines without their line endings, which Git or Windows may convert. A dump
//! that lacks its last line is truncated. Znode versions of 0 are omitted, and format 1 has no
//! versions at all.
//!
//! The first line is the [`Head`], and the last one the [`Tail`]. A znode's `counter` is the number
//! of its next sequential child. In memory, the content of a dump is an [`Image`].
use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Read, Write};

use anyhow::{Context as _, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use crc32fast::Hasher;
use encoding_rs_io::DecodeReaderBytesBuilder;
use proto::request::{Lifetime, TTL_MAX_MS};
use proto::{Acl, Id, Permissions, ZnodePath};
use serde::{Deserialize, Serialize};

use super::counters;
use super::image::{Image, ImageZnode, Origin, SharedAcls};
use super::values::Values;
use crate::cli::output::progress;
use crate::cli::reason::Reason;
use crate::cli::znode::target::{join, suffix};

/// The format that this version writes. A new one needs a new fixture.
const FORMAT: u32 = 2;

const IF_EDITED: &str = " (if you have edited it, add --edited)";

const HEAD_START: &[u8] = br#"{"corral_dump":"#;
const TAIL_START: &[u8] = br#"{"znodes":"#;

/// The first line. In every format, it begins with the format number.
#[derive(Serialize, Deserialize)]
struct Head<Rest> {
    corral_dump: u32,
    #[serde(flatten)]
    rest: Rest,
}

/// The line of one znode.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    /// Scheme, id and permissions of each entry.
    acl: Vec<(Cow<'a, str>, Cow<'a, str>, i32)>,
    #[serde(with = "Kind", default = "persistent")]
    kind: Lifetime,
    #[serde(default)]
    counter: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    aversion: Option<i32>,
}

const fn persistent() -> Lifetime {
    Lifetime::Persistent
}

/// The znodes that were read so far.
#[derive(Default)]
struct Decoder {
    znodes: Vec<ImageZnode>,
    acls: SharedAcls,
    values: Values,
}

/// How a [`Lifetime`] is written in a dump.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Lifetime", rename_all = "snake_case")]
enum Kind {
    Persistent,
    Ephemeral,
    Container,
    #[serde(rename = "ttl_ms")]
    Ttl(i64),
}

/// The last line: the number of znodes, and the checksum.
#[derive(PartialEq, Serialize, Deserialize)]
struct Tail {
    znodes: usize,
    crc32: u32,
}

/// Writes a whole image, and flushes the output.
pub(super) fn write(image: &Image, out: &mut impl Write) -> io::Result<()> {
    let mut checksum = Hasher::new();
    let mut write_line = |line: Vec<u8>| {
        checksum.update(&line);
        out.write_all(&line).and_then(|()| out.write_all(b"\n"))
    };

    write_line(serde_json::to_vec(&Head { corral_dump: FORMAT, rest: &image.origin })?)?;
    for znode in &image.znodes {
        let data = image.values.get(znode.data)?;
        write_line(serde_json::to_vec(&encode(&image.origin.root, znode, data.as_deref()))?)?;
    }

    serde_json::to_writer(&mut *out, &Tail { znodes: image.znodes.len(), crc32: checksum.finalize() })?;
    out.write_all(b"\n").and_then(|()| out.flush())
}

fn encode<'a>(root: &str, znode: &'a ImageZnode, data: Option<&'a [u8]>) -> Line<'a> {
    let text = data.and_then(|data| str::from_utf8(data).ok());
    let entry =
        |Acl { permissions, id }: &'a Acl| (Cow::from(&*id.scheme), Cow::from(&*id.id), permissions.bits());
    Line {
        path: join(root, &znode.suffix),
        data: text.map(Cow::from),
        data_base64: if text.is_some() { None } else { data.map(|data| BASE64_STANDARD.encode(data)) },
        acl: znode.acl.iter().map(entry).collect(),
        kind: znode.lifetime,
        counter: znode.counter,
        version: Some(znode.version).filter(|version| *version != 0),
        aversion: Some(znode.aversion).filter(|aversion| *aversion != 0),
    }
}

/// Reads and verifies a whole dump, and keeps the subtree at `path`, or all of it.
pub(super) fn read(input: impl Read, path: Option<&str>) -> Result<Image> {
    let mut input = as_utf8(input);
    let damaged = |fault: &str| Reason::Damaged.with(format_args!("the dump is damaged: {fault}{IF_EDITED}"));
    let (mut origin, mut checksum) = read_head(&mut input)?;
    if let Some(path) = path {
        let is_within = suffix(&origin.root, path).is_some();
        ensure!(
            is_within,
            Reason::NoNode
                .with(format_args!("it has no znode {path}, because it is a dump of {}", origin.root))
        );
        origin.omitted.retain(|omitted| suffix(path, omitted).is_some());
        path.clone_into(&mut origin.root);
    }

    let mut decoder = Decoder::default();
    let mut count = 0;
    let mut buffer = Vec::new();
    let progress = progress("reading the znodes of the dump", None);

    let tail = loop {
        buffer.clear();
        input.read_until(b'\n', &mut buffer)?;
        let line = buffer.trim_ascii_end();
        if line.starts_with(TAIL_START) {
            break serde_json::from_slice::<Tail>(line).context(damaged("its last line is incomplete"))?;
        }

        ensure!(buffer.ends_with(b"\n"), damaged("it is truncated"));
        checksum.update(line);
        count += 1;
        let added = serde_json::from_slice(line)
            .map_err(Into::into)
            .and_then(|parsed| decoder.add(parsed, &origin.root));
        added.with_context(|| damaged(&format!("line {}", count + 1)))?;
        progress.inc(1);
    };

    ensure!(
        tail == Tail { znodes: count, crc32: checksum.finalize() },
        damaged("its checksum does not match")
    );
    for byte in input.bytes() {
        ensure!(byte?.is_ascii_whitespace(), damaged("there is data after its end"));
    }

    Image::new(origin, decoder.znodes, decoder.values)
}

/// Reads an edited dump: JSON documents in any order and layout. A head and a tail are ignored.
/// Without `path`, the root is the znode with the shortest path.
pub(super) fn read_edited(input: impl Read, path: Option<&str>) -> Result<Image> {
    let mut input = as_utf8(input);
    let is_binary = input.fill_buf()?.contains(&0);
    ensure!(!is_binary, Reason::Damaged.with("the file is not text: if it is compressed, unpack it"));

    let mut decoder = Decoder::default();
    for (number, document) in (1_u64..).zip(serde_json::Deserializer::from_reader(input).into_iter()) {
        let invalid = || Reason::Damaged.with(format_args!("JSON document {number} is invalid"));
        let document: serde_json::Value = document.with_context(invalid)?;
        // `jq -s` puts all documents into one array.
        let documents = if let serde_json::Value::Array(all) = document { all } else { vec![document] };
        let is_znode =
            |value: &serde_json::Value| value.get("corral_dump").or_else(|| value.get("znodes")).is_none();
        for document in documents.into_iter().filter(is_znode) {
            let line = serde_json::from_value(document).with_context(invalid)?;
            decoder.add(line, path.unwrap_or("/")).with_context(invalid)?;
        }
    }

    let root = path.map_or_else(|| decoder.cut_common_root(), |path| Ok(path.to_owned()))?;
    let origin = Origin {
        root,
        time: "its last edit".to_owned(),
        has_kinds: true,
        is_stale: false,
        omitted: Vec::new(),
    };
    let mut image = Image::new(origin, decoder.znodes, decoder.values)?;
    counters::raise_above_children(&mut image);
    Ok(image)
}

/// Decodes a file by its byte order mark. Without one, it is UTF-8.
fn as_utf8(input: impl Read) -> impl BufRead {
    BufReader::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input))
}

/// Reads the first line, and returns its origin and the checksum so far.
fn read_head(input: &mut impl BufRead) -> Result<(Origin, Hasher)> {
    let damaged = || Reason::Damaged.with(format_args!("the dump is damaged: line 1{IF_EDITED}"));
    // Check the prefix first, because another kind of file may have no line break for gigabytes.
    let mut line = Vec::new();
    input.take(HEAD_START.len() as u64).read_to_end(&mut line)?;
    ensure!(
        line.starts_with(HEAD_START),
        Reason::Damaged.with(format_args!(
            "this is neither a dump nor a backup of Corral, or it is compressed{IF_EDITED}"
        ))
    );

    input.read_until(b'\n', &mut line)?;
    let format = serde_json::from_slice::<Head<()>>(&line).with_context(damaged)?.corral_dump;
    if !(1..=FORMAT).contains(&format) {
        bail!(
            Reason::Refused
                .with(format_args!("this dump has format {format}, and this version reads up to {FORMAT}"))
        );
    }

    let origin = serde_json::from_slice::<Head<Origin>>(&line).with_context(damaged)?.rest;
    ZnodePath::parse(&origin.root).with_context(damaged)?;
    let mut checksum = Hasher::new();
    checksum.update(line.trim_ascii_end());
    Ok((origin, checksum))
}

impl Decoder {
    /// Adds the znode of a line, if it belongs to the subtree at `root`.
    fn add(&mut self, line: Line<'_>, root: &str) -> Result<()> {
        let Line { path, data, data_base64, acl, kind, counter, version, aversion } = line;
        ensure!(!acl.is_empty(), "the ACL is empty");
        ensure!(i32::try_from(counter).is_ok(), "the counter is above {}", i32::MAX);
        ensure!(ZnodePath::parse(&path).is_ok(), "invalid path");
        ensure!(
            !matches!(kind, Lifetime::Ttl(ttl_ms) if !(1..=TTL_MAX_MS).contains(&ttl_ms)),
            "invalid time to live"
        );

        let data = match (data, data_base64) {
            (text, None) => text.map(|text| text.into_owned().into_bytes()),
            (None, Some(base64)) => Some(BASE64_STANDARD.decode(base64)?),
            (Some(_), Some(_)) => bail!("the znode has two values"),
        };
        let acl = Vec::from_iter(acl.iter().map(|(scheme, id, bits)| Acl {
            permissions: Permissions::from_bits(*bits),
            id: Id::new(&**scheme, &**id),
        }));
        let Some(suffix) = suffix(root, &path) else { return Ok(()) };
        self.znodes.push(ImageZnode {
            suffix: suffix.into(),
            data: self.values.push(data.as_deref()),
            acl: self.acls.share(&acl),
            lifetime: kind,
            counter,
            version: version.unwrap_or(0),
            aversion: aversion.unwrap_or(0),
        });
        Ok(())
    }

    /// Makes all paths relative to the shortest one, and returns that path.
    fn cut_common_root(&mut self) -> Result<String> {
        let shortest = self.znodes.iter().map(|znode| &*znode.suffix).min_by_key(|path| path.len());
        let root = join("/", shortest.unwrap_or_default());
        for znode in &mut self.znodes {
            let outside = || Reason::Damaged.with(format_args!("{} is not below {root}", znode.suffix));
            znode.suffix = suffix(&root, &znode.suffix).with_context(outside)?.into();
        }
        Ok(root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These formats must stay readable.
    const FORMAT_1: &str = include_str!("../../../../../tests/data/fixtures/dump-format-1");
    const FIXTURE: &str = include_str!("../../../../../tests/data/fixtures/dump-format-2");

    fn written(image: Result<Image>) -> String {
        let mut written = Vec::new();
        write(&image.unwrap(), &mut written).unwrap();
        String::from_utf8(written).unwrap()
    }

    fn error_of(dump: &str) -> String {
        format!("{:#}", read(dump.as_bytes(), None).unwrap_err())
    }

    /// The fixture with a change, and with a checksum that matches.
    fn edited(old: &str, new: &str) -> String {
        let text = FIXTURE.replacen(old, new, 1);
        let lines = Vec::from_iter(text.lines().filter(|line| !line.as_bytes().starts_with(TAIL_START)));
        let tail = Tail { znodes: lines.len() - 1, crc32: crc32fast::hash(lines.concat().as_bytes()) };
        format!("{}\n{}", lines.join("\n"), serde_json::to_string(&tail).unwrap())
    }

    #[test]
    fn both_formats_are_read() {
        let image = read(FORMAT_1.as_bytes(), None).unwrap();
        let find = |suffix| image.znodes.iter().find(|znode| &*znode.suffix == suffix).unwrap();
        let data = ["/binary", "/empty", "/null", "/text"]
            .map(|suffix| image.values.get(find(suffix).data).unwrap());
        assert_eq!(
            data.each_ref().map(Option::as_deref),
            [Some(&b"\xff\0"[..]), Some(b""), None, Some("grün\n".as_bytes())]
        );

        let lifetimes = ["/container", "/ephemeral", "/ttl"].map(|suffix| find(suffix).lifetime);
        assert_eq!(lifetimes, [Lifetime::Container, Lifetime::Ephemeral, Lifetime::Ttl(3_600_000)]);
        assert_eq!(
            (find("/queue").counter, find("/null").acl[1].to_string()),
            (43, "ip:10.0.0.1:cdrwa".into())
        );

        assert_eq!(written(read(FIXTURE.as_bytes(), None)), FIXTURE);
    }

    #[test]
    fn edited_dump_may_have_any_order_and_layout() {
        let znodes =
            |dump: &str| Vec::from_iter(dump.lines().filter(|line| line.contains("path")).map(str::to_owned));
        let moved = FIXTURE.replace("/app", "/staging/app").replace("grün", "blau");
        let pretty = |line| format!("{:#}\r\n\n", serde_json::from_str::<serde_json::Value>(line).unwrap());

        for variant in
            [format!("\u{feff}{moved}"), znodes(&moved).join("\n"), moved.lines().rev().map(pretty).collect()]
        {
            assert_eq!(znodes(&written(read_edited(variant.as_bytes(), None))), znodes(&moved));
        }

        for (old, new, cause) in [
            ("/app/text", "/other/text", "/other/text is not below /app"),
            (r#""data":"job""#, r#""date":"job""#, "document 9 is invalid: unknown field `date`"),
            (r#"[["world","anyone",31]]"#, "[]", "the ACL is empty"),
        ] {
            let error = read_edited(FIXTURE.replace(old, new).as_bytes(), None).unwrap_err();
            assert!(format!("{error:#}").contains(cause), "{error:#}");
        }
    }

    #[test]
    fn edited_queue_continues_after_its_items() {
        let line = |path| format!(r#"{{"path":"{path}","acl":[["world","anyone",31]]}}"#);
        let lines = ["/q", "/q/item-0000000500", "/q/time-1767000000"].map(line);
        for dump in [lines.join("\n"), format!("[{}]", lines.join(","))] {
            assert_eq!(read_edited(dump.as_bytes(), None).unwrap().znodes[0].counter, 501);
        }
    }

    #[test]
    fn line_ends_and_encoding_do_not_matter() {
        let variants =
            [FIXTURE.replace('\n', "\r\n"), format!("\u{feff}{FIXTURE}\n"), FIXTURE.trim_end().to_owned()];
        for variant in variants {
            assert_eq!(written(read(variant.as_bytes(), None)), FIXTURE);
        }

        // Windows PowerShell redirects output in this encoding.
        let utf16 = Vec::from_iter(format!("\u{feff}{FIXTURE}").encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(written(read(&*utf16, None)), FIXTURE);
    }

    #[test]
    fn every_truncation_and_every_changed_bit_is_found() {
        let whole = FIXTURE.trim_end().as_bytes();
        for at in 0..whole.len() {
            assert!(read(&whole[..at], None).is_err(), "truncated at {at}");
            for bit in 0..8 {
                let mut changed = whole.to_vec();
                changed[at] ^= 1 << bit;
                // Damage is detected even outside the subtree that is loaded.
                assert!(read(&changed[..], Some("/app/queue")).is_err(), "bit {bit} of byte {at}");
            }
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (dump, cause) in [
            (String::new(), "neither a dump nor a backup"),
            (FIXTURE[..FIXTURE.len() / 2].to_owned(), "truncated"),
            (FIXTURE.repeat(2), "data after its end"),
            (FIXTURE.replace("grün", "blau"), "checksum"),
            (r#"{"corral_dump":3,"other":[]}"#.to_owned(), "has format 3"),
            (edited("/app/text", "/app/null"), "/app/null appears twice"),
            (edited("/app/text", "/app/none/text"), "has no parent"),
            (edited("/app/text", "/app/ephemeral/text"), "has no parent"),
            (edited("/app/text", "/app/../text"), "invalid path"),
            (edited("3600000", "-1"), "invalid time to live"),
        ] {
            assert!(error_of(&dump).contains(cause), "{cause}: {}", error_of(&dump));
        }
    }
}
