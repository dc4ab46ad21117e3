//! `backup save`: the uploader of a member, run here against that member's export service.

use super::options::StoreOptions;
use super::report::ArchiveReport;
use crate::Format;
use crate::connect::Member;
use bytes::Bytes;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use std::ops::RangeInclusive;
use synod_archive::{Error, LogView, OBJECT_BYTES, Result, Source, Uploader};
use synod_client::Client;
use synod_client::wire::export;
use synod_log::value::Checkpoint;
use synod_log::{Slot, Time, limits};
use synod_proto::admin::v1::{
    DescribeLogRequest, ReadCheckpointRequest, ReadSlotsRequest, ReadSnapshotRequest,
};

/// How often the log is described again after a read failed, as it does when the log is trimmed or rewritten meanwhile.
const ATTEMPTS: usize = 20;

#[derive(Clone, Debug, Args)]
pub(crate) struct SaveOptions {
    /// A directory, s3://BUCKET/PATH, gs:// or az://. The copy goes to a directory in it that is named by the cluster id.
    url: String,
    #[command(flatten)]
    member: Member,
    /// text for people, json for programs.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(flatten)]
    store: StoreOptions,
}

/// A member's log, over its socket or client port.
struct RemoteSource {
    client: Client,
    timeout: std::time::Duration,
}

fn request_error(status: tonic::Status) -> Error {
    Error::local(synod_client::wire::error(&status))
}

impl RemoteSource {
    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(self.timeout);
        request
    }

    async fn describe(&self) -> anyhow::Result<LogView> {
        let response = export(&self.client).describe_log(self.request(DescribeLogRequest {})).await;
        let response = response.map_err(|status| synod_client::wire::error(&status))?;
        Ok(LogView::decode(response.into_inner().description)?)
    }
}

impl Source for RemoteSource {
    async fn slots(&self, slots: RangeInclusive<Slot>) -> Result<Vec<Bytes>> {
        let request = self.request(ReadSlotsRequest { from: slots.start().0, through: slots.end().0 });
        Ok(export(&self.client).read_slots(request).await.map_err(request_error)?.into_inner().values)
    }

    async fn snapshot(&self, slot: Slot) -> Result<Bytes> {
        let response =
            export(&self.client).read_snapshot(self.request(ReadSnapshotRequest { slot: slot.0 })).await;
        let (mut chunks, mut state) = (response.map_err(request_error)?.into_inner(), Vec::new());
        while let Some(chunk) = chunks.message().await.map_err(request_error)? {
            state.extend_from_slice(&chunk.data);
            if state.len() as u64 > limits::SNAPSHOT_BYTES {
                return Err(Error::local("the member sends a snapshot that is too large"));
            }
        }
        Ok(state.into())
    }

    async fn checkpoint(&self, checkpoint: Checkpoint, offset: u64) -> Result<Bytes> {
        let Checkpoint { index, length, digest } = checkpoint;
        let checkpoint =
            synod_proto::v1::Checkpoint { index: index.0, length, digest: digest.0.to_vec().into() };
        let request = self.request(ReadCheckpointRequest { checkpoint: Some(checkpoint), offset });
        Ok(export(&self.client).read_checkpoint(request).await.map_err(request_error)?.into_inner().data)
    }
}

pub(super) async fn save(options: SaveOptions) -> anyhow::Result<()> {
    let repository = options.store.open(&options.url)?;
    let source = RemoteSource { client: options.member.client()?, timeout: options.member.timeout() };
    let describe = async || source.describe().await.map_err(|error| options.member.explain(error));
    let mut view = describe().await?;
    let mut uploader = Uploader::open(repository.archive(view.genesis.cluster), OBJECT_BYTES).await?;
    // The view must be newer than the listing.
    view = describe().await?;
    let bar = ProgressBar::no_length()
        .with_style(ProgressStyle::with_template("saving {bar:30} {percent}%, {eta} left")?);
    let mut attempts = 1;
    loop {
        bar.set_length(view.end.slot.0.saturating_sub(view.trimmed.0));
        bar.set_position(uploader.uploaded_through(view.trimmed).0 - view.trimmed.0);
        match uploader.step(&view, &source).await {
            Ok(true) => {}
            Ok(false) => break,
            Err(Error::Local(_)) if attempts < ATTEMPTS => {
                (view, attempts) = (describe().await?, attempts + 1)
            }
            Err(error) => return Err(error.into()),
        }
    }
    // It shows later whether the end of the copy is missing. This machine's clock proves nothing about the log.
    uploader.put_heartbeat(&view, Time(view.end.time.0.saturating_sub(1)), &source).await?;
    bar.finish_and_clear();
    let was_behind = uploader.is_behind_archive(&view);
    uploader.refresh().await?;
    uploader.compare(&view, &source).await?;
    if let Some(fork @ Error::Forked(_)) = uploader.conflict(&view) {
        return Err(fork.into());
    }
    anyhow::ensure!(
        !was_behind,
        "the archive continues beyond this log, which was rolled back or has a copy: save to another URL"
    );
    ArchiveReport::from(&uploader.summary()).print(options.output)
}
