//! Fills the archive every second, and lets a thread of its own keep the file.
use std::sync::{Arc, mpsc};
use std::time::Instant;

use consensus::offline::DataDirs;
use node_core::context::ServerContext;
use node_telemetry::recorder::archive::Archive;
use node_telemetry::recorder::archive::file::ArchiveFile;
use node_telemetry::recorder::sessions::SessionEvent;
use proto::limits::{ARCHIVE_CLOSE_TIMEOUT, ARCHIVE_INTERVAL, ARCHIVE_RETRY_DELAY};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::session::occasion;

/// Expiries that get their testimony in one period. Each costs a pass over several rings.
const EXPIRIES_PER_PERIOD: usize = 256;

/// Runs until the member shuts down, and then writes the last records.
pub async fn run(context: Arc<ServerContext>) {
    if !context.recorder.is_on() {
        return;
    }
    let ((wake, woken), (done, is_done)) = (mpsc::sync_channel(1), oneshot::channel::<()>());
    let recorder = context.recorder.clone();
    let file = ArchiveFile::of(&DataDirs::of(&context.config.consensus));
    // No thread of the runtime, because the process would wait for that one if the disk hangs.
    let started = std::thread::Builder::new().name("archive".to_owned()).spawn(move || {
        keep_file(file, &recorder.archive, &woken);
        drop(done);
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start a thread; a restart will erase the records for explanations");
    }
    let mut is_running = true;
    while is_running {
        // An expiry waits for one period, in which its connection ends and a stall is recorded.
        let mut events = context.recorder.take_session_events(EXPIRIES_PER_PERIOD);
        is_running = context.shutdown.run_until_cancelled(sleep(ARCHIVE_INTERVAL)).await.is_some();
        if !is_running {
            events.extend(context.recorder.take_session_events(EXPIRIES_PER_PERIOD));
        }
        archive(context.clone(), events).await;
        // The reserve of a low disk is for the log and the state. If the channel is full, the
        // thread will see these records with the earlier ones.
        if !context.consensus.disk_status().is_low {
            let _ = wake.try_send(());
        }
    }
    drop(wake);
    let _ = timeout(ARCHIVE_CLOSE_TIMEOUT, is_done).await;
}

async fn archive(context: Arc<ServerContext>, events: Vec<SessionEvent>) {
    // It fails only while the runtime shuts down.
    let _ =
        tokio::task::spawn_blocking(move || context.recorder.archive_sessions(events, occasion(&context)))
            .await;
}

/// Reads the file, and then updates it whenever it is woken. Logs when that begins and ends to
/// fail.
fn keep_file(mut file: ArchiveFile, archive: &Archive, woken: &mpsc::Receiver<()>) {
    // The first update tries again, and reports the error.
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
