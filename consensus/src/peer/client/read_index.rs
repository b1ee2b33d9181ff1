//! Asks the leader for a read index.
//!
//! The query travels in the open stream to the leader if there is one, and otherwise in a call of
//! its own. It names the term in which this member follows that leader, which saves the leader of
//! three voters its heartbeats.

use proto::MemberId;
use proto::limits::READ_INDEX_TIMEOUT;
use proto::peer::{ReadIndexReply, ReadIndexRequest};
use tokio::time::timeout;
use tonic::Status;

use super::with_timeout;
use crate::peer::Peers;
use crate::peer::call_stream::CallStream;

impl Peers {
    /// Returns an index at or after every entry that was committed at the time of the call.
    pub(crate) async fn ask_for_read_index(&self, leader: MemberId) -> Result<u64, Status> {
        let fence = self.fence(leader);
        let (stream, number) = self.read_index_stream(leader).ok_or_else(no_address)?;
        let request = ReadIndexRequest { number, term: self.election().term_of_following(leader) };

        // A stream does not notice a connection that has gone silent, but a unary call does.
        let streamed = timeout(self.timeouts().quorum_silence_max(), stream.call(&request)).await;
        let reply = match streamed.inspect_err(|_| stream.close()) {
            Ok(Some(reply)) => reply,
            _ => self.call_for_read_index(leader, request, &stream).await?,
        };

        // A machine that has been replaced forms no majority with this member.
        fence.check().map(|()| reply.index)
    }

    /// Makes a unary call. If it succeeds, it opens the stream for the next query.
    async fn call_for_read_index(
        &self,
        leader: MemberId,
        request: ReadIndexRequest,
        stream: &CallStream<ReadIndexRequest>,
    ) -> Result<ReadIndexReply, Status> {
        let mut client = self.ensemble_client(leader).ok_or_else(no_address)?;
        let reply = with_timeout(READ_INDEX_TIMEOUT, client.read_index(request)).await?;

        stream.open(|requests| async move { client.read_indexes(requests).await }, || {});
        Ok(reply)
    }
}

fn no_address() -> Status {
    Status::unavailable("the leader has no usable address")
}
