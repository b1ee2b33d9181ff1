//! Compiles the parts of RocksDB that Corral uses.
//!
//! Paths are relative to the crate `librocksdb-sys`.

use std::error::Error;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, process, thread};

/// Source files per translation unit. RocksDB supports such a unity build, which saves time because
/// most of the work is in the shared headers. Larger units would need more than 2 GB per core.
const FILES_PER_UNIT: usize = 48;

/// Memory budget for compiling one unit.
const UNIT_MIB: usize = 2_048;

/// Memory budget for each of Cargo's own jobs, which compile small crates at the same time.
const OTHER_JOB_MIB: usize = 384;

/// Sources that are left out, by prefix. Code that calls into them fails to link.
const UNUSED: [&str; 8] = [
    "db/experimental.cc",
    "db/repair.cc",
    "table/adaptive/",
    "table/sst_file_dumper.cc",
    "test_util/",
    "tools/",
    // `librocksdb-sys` has its own.
    "util/build_version.cc",
    "utilities/",
];

/// Utilities that the rest of RocksDB depends on, by prefix.
const USED_UTILITIES: [&str; 13] = [
    "utilities/compaction_filters",
    "utilities/counted_fs.cc",
    "utilities/env_timed.cc",
    "utilities/merge_operators",
    "utilities/object_registry.cc",
    "utilities/options/",
    "utilities/table_properties_collectors/",
    "utilities/trace/",
    "utilities/transactions/snapshot_checker.cc",
    "utilities/trie_index/",
    "utilities/ttl/",
    "utilities/wal_filter.cc",
    "utilities/write_batch_with_index/",
];

/// The macros with which `librocksdb-sys` builds for Linux, with LZ4.
const MACROS: [&str; 11] = [
    "HAVE_ALIGNED_NEW",
    "HAVE_UINT128_EXTENSION",
    "LZ4",
    "NDEBUG",
    "OS_LINUX",
    "ROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "ROCKSDB_FALLOCATE_PRESENT",
    "ROCKSDB_LIB_IO_POSIX",
    "ROCKSDB_PLATFORM_POSIX",
    "ROCKSDB_RANGESYNC_PRESENT",
    "ROCKSDB_SCHED_GETCPU_PRESENT",
];

/// Checks that the target is Linux, and that there is a compiler for C++20.
pub(crate) fn check_system(out_dir: &Path) -> Result<(), &'static str> {
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        return Err("Corral builds only for Linux. On other systems, run it with `docker compose up`");
    }

    let probe = out_dir.join("probe.cc");
    let compiles = fs::write(&probe, "#include <bit>\nenum class E { A };\nusing enum E;\n").is_ok()
        && compiler().cargo_warnings(false).file(probe).try_compile_intermediates().is_ok();
    compiles.then_some(()).ok_or(
        "Corral needs a compiler for C++20: GCC 11, Clang 13 or newer. Install one with \
         `apt-get install g++` or `dnf install gcc-c++`, or name it in the variable CXX",
    )
}

/// Puts the library into `out_dir`. With `CORRAL_CACHE`, it is compiled only once for all
/// checkouts.
pub(crate) fn build(out_dir: &Path) -> Result<(), Box<dyn Error>> {
    let Some(cache) = env::var_os("CORRAL_CACHE") else { return compile(out_dir) };
    let cached = Path::new(&cache).join(format!("rocksdb-{:016x}.a", hash_of_inputs()?));
    let archive = out_dir.join("librocksdb.a");
    if cached.exists() {
        fs::copy(cached, archive)?;
        return Ok(());
    }

    compile(out_dir)?;

    // Publish the archive with a rename, because another build may be reading the cache.
    let staging_file = cached.with_extension(format!("{}.part", process::id()));
    fs::create_dir_all(cache)?;
    fs::copy(archive, &staging_file)?;
    Ok(fs::rename(staging_file, cached)?)
}

fn compile(out_dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut files = Vec::new();
    for (number, unit) in units()?.iter().enumerate() {
        let file = out_dir.join(format!("unit-{number}.cc"));
        fs::write(&file, unit)?;
        files.push(file);
    }
    files.push("build_version.cc".into());

    let mut build = compiler();
    build.include(env::var("DEP_LZ4_INCLUDE")?);
    let objects = compile_in_parallel(&build, &files, jobs()?)?;
    Ok(build.objects(objects).try_compile("rocksdb")?)
}

/// Returns Cargo's number of jobs, reduced if there is not enough memory for that many compilers.
fn jobs() -> Result<usize, Box<dyn Error>> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/build/jobs.sh");
    let cargo_jobs: usize = env::var("NUM_JOBS")?.parse()?;
    let arguments = [cargo_jobs, UNIT_MIB, cargo_jobs * OTHER_JOB_MIB].map(|number| number.to_string());
    let output = process::Command::new("bash").arg(script).args(arguments).output()?;
    Ok(String::from_utf8(output.stdout)?.trim().parse().unwrap_or(1))
}

/// Compiles up to `jobs` files at a time, and returns the sorted paths of their objects.
///
/// `cc`'s own parallelism would wait for Cargo's job slots, which other crates take first. RocksDB
/// would then finish last while cores sit idle, and the largest crates cannot start without it.
fn compile_in_parallel(build: &cc::Build, files: &[PathBuf], jobs: usize) -> Result<Vec<PathBuf>, cc::Error> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut objects = Vec::new();
        while let Some(file) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
            objects.extend(build.clone().file(file).try_compile_intermediates()?);
        }
        Ok(objects)
    };

    let objects: Result<Vec<_>, cc::Error> = thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().expect("cc returns its errors")).collect()
    });

    let mut objects = objects?.concat();
    objects.sort();
    Ok(objects)
}

/// Returns the text of each translation unit: a list of `#include` lines for its source files.
fn units() -> Result<Vec<String>, Box<dyn Error>> {
    let all = fs::read_to_string("rocksdb_lib_sources.txt")?;
    let is_among = |file: &str, prefixes: &[&str]| prefixes.iter().any(|prefix| file.starts_with(prefix));
    let used =
        all.split_whitespace().filter(|file| !is_among(file, &UNUSED) || is_among(file, &USED_UTILITIES));
    let addition = |file: &str| if file == "util/crc32c.cc" { include_str!("crc32c.cc") } else { "" };
    let lines: Vec<String> = used.map(|file| format!("#include \"{file}\"\n{}", addition(file))).collect();
    Ok(lines.chunks(FILES_PER_UNIT).map(<[String]>::concat).collect())
}

/// The compiler and its options.
fn compiler() -> cc::Build {
    let mut build = cc::Build::new();

    // Optimization level 1 is enough: RocksDB persists the state in the background, so no request
    // waits for it. The level for debugging takes a quarter less time to compile.
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        build.opt_level(1);
    } else {
        // xxHash demands inlining that this level cannot do.
        build.opt_level_str("g").define("XXH_NO_INLINE_HINTS", "1");
    }
    build.cpp(true).std("c++20").debug(false).force_frame_pointer(false);
    build.inherit_rustflags(false).cargo_metadata(false).warnings(false);
    // RocksDB's own release builds have no run-time type information either.
    build.flags(["-w", "-fno-rtti", "-fvisibility=hidden", "-include", "cstdint"]);
    build.includes(["rocksdb", "rocksdb/include"]);

    // On Arm, RocksDB uses the processor's CRC instructions only if it finds them at run time.
    // `crc32c.cc` does the same for x86-64.
    if env::var("CARGO_CFG_TARGET_ARCH").is_ok_and(|architecture| architecture == "aarch64") {
        build.flag("-march=armv8-a+crc+crypto");
    }

    for name in MACROS {
        build.define(name, None);
    }
    build
}

fn hash_of_inputs() -> Result<u64, Box<dyn Error>> {
    let tool = compiler().try_get_compiler()?;
    let tool_version = tool.to_command().arg("--version").output()?.stdout;
    let inputs = (env::var("CARGO_PKG_VERSION")?, env::var("TARGET")?, tool_version, tool.args(), units()?);
    Ok(BuildHasherDefault::<DefaultHasher>::default().hash_one(inputs))
}
