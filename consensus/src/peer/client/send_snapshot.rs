//! Splits a snapshot into the messages of its stream.

use proto::MemberId;
use proto::peer::{SnapshotHead, SnapshotPart, SnapshotTail, snapshot_part};

use storage::snapshot::{Checksum, SnapshotHandle, TransferLog};

/// Sends a snapshot in parts. A closed receiver is not an error here, because the reply has the
/// reason.
pub(super) async fn send_parts(
    receiver: MemberId,
    head: SnapshotHead,
    snapshot: SnapshotHandle,
    parts: tokio::sync::mpsc::Sender<SnapshotPart>,
) -> Result<(), std::io::Error> {
    let part = |part| SnapshotPart { part: Some(part) };
    if parts.send(part(snapshot_part::Part::Head(head))).await.is_err() {
        return Ok(());
    }

    let mut chunks = snapshot.chunks().await?;
    let mut checksum = Checksum::default();
    let mut log = TransferLog::begin("sending", receiver);
    while let Some(chunk) = chunks.recv().await {
        let chunk = chunk.map_err(|fault| std::io::Error::other(fault.to_string()))?;
        checksum.add(&chunk);
        log.add(&chunk);
        if parts.send(part(snapshot_part::Part::Piece(chunk))).await.is_err() {
            return Ok(());
        }
    }

    log.finish();
    let (bytes, crc) = checksum.get();
    let _ = parts.send(part(snapshot_part::Part::Tail(SnapshotTail { bytes, crc }))).await;
    Ok(())
}
