//! Finds out which of the members that wait to import ZooKeeper's files has the newest data.

use std::collections::BTreeMap;
use std::error::Error as _;

use futures_util::future::join_all;
use proto::limits::PEER_REPLY_TIMEOUT;
use proto::peer::imports_client::ImportsClient;
use proto::peer::imports_server::{Imports, ImportsServer};
use proto::peer::{ImportPosition, ImportPositionRequest};
use proto::{ClusterId, MemberId};
use runtime::Fault;
use runtime::tasks::Tasks;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

use super::data_probe::{ClusterProbe, ask_disk};
use crate::peer::Transport;

/// What a member that waits to import learns about a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportPeer {
    /// The voter is waiting to import too, and its files end at this position.
    Waiting(ImportPosition),
    /// The voter is running without any data.
    Empty,
    /// The voter belongs to an ensemble that the asking member can join.
    Member(ClusterId),
    /// The voter responded, but blocks the import for this reason.
    Unusable(String),
}

impl ClusterProbe {
    /// Serves this position to the peers while `work` runs, and then releases the peer port.
    ///
    /// # Errors
    /// A [`Fault`] if the peer port cannot be opened.
    pub async fn announce_import<T>(
        &self,
        position: ImportPosition,
        work: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let tasks = Tasks::default();
        if let Some(address) = &self.config.listen {
            self.network.listen(&tasks, address, routes(position)).await?;
        }

        let result = work.await;
        tasks.shutdown().await;
        Ok(result)
    }

    /// Asks the other voters. Those that do not respond are omitted.
    pub async fn ask_imports(&self) -> BTreeMap<MemberId, ImportPeer> {
        let others = self.config.voters().into_iter().filter(|id| *id != self.config.member);
        let answers = others.map(|id| async move { Some((id, self.ask_import(id).await?)) });
        join_all(answers).await.into_iter().flatten().collect()
    }

    async fn ask_import(&self, peer: MemberId) -> Option<ImportPeer> {
        let mut client =
            ImportsClient::new(self.network.connect(peer, &self.config.servers.listed_address(peer)?)?);
        let reply = timeout(PEER_REPLY_TIMEOUT, client.position(ImportPositionRequest {})).await.ok()?;

        match reply.map(Response::into_inner) {
            Ok(position) if position.member == peer.get() => Some(ImportPeer::Waiting(position)),
            Ok(position) => {
                Some(ImportPeer::Unusable(format!("member {} is at its address", position.member)))
            }
            Err(status) if status.code() == Code::Unimplemented => Some(self.ask_started_member(peer).await),
            // A transport error has a source, whereas a status from the peer has only a message.
            Err(status) if status.source().is_some() => None,
            Err(status) => Some(ImportPeer::Unusable(status.message().to_owned())),
        }
    }

    async fn ask_started_member(&self, peer: MemberId) -> ImportPeer {
        let unusable = |reason: &str| ImportPeer::Unusable(reason.to_owned());
        let Some(disk) = ask_disk(&self.config, &self.network, peer).await else {
            return unusable("the server at its address does not describe its data, and may have another id");
        };

        // As in ZooKeeper, an observer needs a server line only in its own file.
        let is_observer = self.config.servers.is_observer(self.config.member);
        let may_join = is_observer || disk.members.contains(&self.config.member);

        match (disk.has_data(), disk.cluster) {
            (false, None) => ImportPeer::Empty,
            (false, Some(_)) => unusable("it has joined an ensemble, and waits for the data of its leader"),
            (true, Some(cluster)) if may_join => ImportPeer::Member(cluster),
            (true, _) => unusable("it has the data of an ensemble that does not list this member"),
        }
    }
}

fn routes(position: ImportPosition) -> Routes {
    // Not `Unimplemented`, which would say that this member runs another version.
    let reject = || async { Status::unavailable("it waits to import ZooKeeper's files").into_http::<Body>() };
    Routes::new(ImportsServer::new(ImportService(position))).into_axum_router().fallback(reject).into()
}

struct ImportService(ImportPosition);

#[tonic::async_trait]
impl Imports for ImportService {
    async fn position(&self, _: Request<ImportPositionRequest>) -> Result<Response<ImportPosition>, Status> {
        Ok(Response::new(self.0))
    }
}
