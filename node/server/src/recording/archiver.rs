//! Moves recent records into the archive every second, and saves the archive to its file.
//!
//! The archive keeps rare records, such as session expiries, across restarts. A dedicated thread
//! does the file I/O. All other records are saved once, when the member stops.
use std::sync::{Arc, mpsc};
use std::time::Instant;

use node_core::context::ServerContext;
use node_telemetry::recorder::archive::Archive;
use node_telemetry::recorder::archive::file::ArchiveFile;
use node_telemetry::recorder::saved;
use node_telemetry::recorder::sessions::SessionEvent;
use proto::limits::{ARCHIVE_CLOSE_TIMEOUT, ARCHIVE_INTERVAL, ARCHIVE_RETRY_DELAY, RECORDS_SAVE_TIMEOUT};
use storage::offline::DataDirs;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// The most expiries that get a session report in one interval. Each report scans several ring
/// buffers.
const EXPIRIES_PER_PERIOD: usize = 256;

/// Runs until the member shuts down, and then writes the last records.
pub(crate) async fn run(context: Arc<ServerContext>) {
    if !context.recorder.is_on() {
        return;
    }

    let (wake, woken) = mpsc::sync_channel(1);
    let (done, is_done) = oneshot::channel::<()>();
    let recorder = context.recorder.clone();
    let file =
        ArchiveFile::of(&DataDirs::of(&context.config.consensus).state, context.config.consensus.member);
    // Not a runtime thread: if the disk hangs, the process would wait for such a thread at exit.
    let started = std::thread::Builder::new().name("archive".to_owned()).spawn(move || {
        keep_file(file, &recorder.archive, &woken);
        drop(done);
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start a thread; a restart will erase the records for explanations");
    }

    let mut is_running = true;
    while is_running {
        // Expiries are archived one interval late, which leaves time for their connections to end
        // and for any stall to be recorded.
        let mut events = context.recorder.take_session_events(EXPIRIES_PER_PERIOD);
        is_running = context.shutdown.run_until_cancelled(sleep(ARCHIVE_INTERVAL)).await.is_some();
        if !is_running {
            events.extend(context.recorder.take_session_events(EXPIRIES_PER_PERIOD));
        }

        archive(context.clone(), events).await;
        // When the disk is low, the remaining space is reserved for the log and the state. A full
        // channel is harmless: the pending wake-up covers these records too.
        if !context.consensus.disk_status().is_low {
            let _ = wake.try_send(());
        }
    }

    drop(wake);
    let _ = timeout(ARCHIVE_CLOSE_TIMEOUT, is_done).await;
}

/// Writes the ring buffers to their file, once the member has stopped serving and applying.
pub(crate) async fn save_records(context: &ServerContext) {
    if !context.recorder.is_on() || context.consensus.disk_status().is_low {
        return;
    }

    let config = &context.config.consensus;
    let records = context.consensus.read(|machine| context.recorder.take_records(machine, config.boot));
    let file = saved::file_of(&DataDirs::of(config).state, config.member);
    let (done, is_done) = oneshot::channel();
    // If the thread does not start, `done` is dropped. If the disk hangs, the process exits anyway.
    drop(
        std::thread::Builder::new().name("records".to_owned()).spawn(move || done.send(records.write(&file))),
    );

    let error = match timeout(RECORDS_SAVE_TIMEOUT, is_done).await {
        Ok(Ok(Ok(()))) => return,
        Ok(Ok(Err(error))) => error.to_string(),
        Ok(Err(_)) | Err(_) => "the write has not finished".to_owned(),
    };
    tracing::warn!(error, "cannot save the records; explanations will begin at the next start");
}

async fn archive(context: Arc<ServerContext>, events: Vec<SessionEvent>) {
    // This fails only during runtime shutdown.
    let _ = tokio::task::spawn_blocking(move || {
        context.recorder.archive_sessions(events, context.report_context());
    })
    .await;
}

/// Reads the archive file, and then updates it on each wake-up. Logs the first failure and the
/// recovery.
fn keep_file(mut file: ArchiveFile, archive: &Archive, woken: &mpsc::Receiver<()>) {
    // If this fails, the first update retries the read and reports the error.
    let _ = file.read_once(archive);
    let mut failed_at: Option<Instant> = None;
    for () in woken {
        if failed_at.is_some_and(|at| at.elapsed() < ARCHIVE_RETRY_DELAY) {
            continue;
        }

        let result = file.update(archive);
        let file = file.path().display();
        match (&result, failed_at) {
            (Err(error), None) => {
                tracing::warn!(%file, %error, "cannot use the archive's file; a restart will erase its new records");
            }
            (Ok(()), Some(_)) => tracing::info!(%file, "the archive's file is complete again"),
            _ => {}
        }
        failed_at = result.is_err().then(Instant::now);
    }
}
