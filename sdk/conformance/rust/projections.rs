//! The suite's call `project`.

use crate::arguments::{Arguments, entry_to_json};
use crate::problem::Problem;
use serde_json::{Value, json};
use synod_client::{Batch, Client, Entry, ProjectOptions, ReadModel, RequestError, Until};

#[derive(Default)]
struct Model {
    position: String,
    /// The position that another writer stores just before the first batch.
    rival: Option<String>,
    entries: Vec<Value>,
    redacted: Vec<Value>,
    sizes: Vec<usize>,
}

impl ReadModel for Model {
    type Error = RequestError;

    async fn position(&mut self) -> Result<String, RequestError> {
        Ok(self.position.clone())
    }

    async fn apply(&mut self, batch: Batch) -> Result<bool, RequestError> {
        if let Some(rival) = self.rival.take() {
            self.position = rival;
        }
        if batch.previous != self.position {
            return Ok(false);
        }
        self.position = batch.position;
        if !batch.entries.is_empty() {
            self.sizes.push(batch.entries.len());
        }
        self.entries.extend(batch.entries.into_iter().map(entry_to_json));
        Ok(true)
    }
}

/// The same model, with a handler of redactions.
struct RedactingModel<'a>(&'a mut Model);

impl ReadModel for RedactingModel<'_> {
    type Error = RequestError;

    async fn position(&mut self) -> Result<String, RequestError> {
        self.0.position().await
    }

    async fn apply(&mut self, batch: Batch) -> Result<bool, RequestError> {
        self.0.apply(batch).await
    }

    async fn redact(&mut self, entries: Vec<Entry>) -> Result<(), RequestError> {
        self.0.redacted.extend(entries.into_iter().map(entry_to_json));
        Ok(())
    }
}

pub(crate) async fn project(client: &Client, arguments: &Arguments) -> Result<Value, Problem> {
    let mut model =
        Model { position: arguments.position.clone(), rival: arguments.rival.clone(), ..Model::default() };
    let consumer = Some(arguments.name.clone()).filter(|name| !name.is_empty());
    let options = ProjectOptions { consumer, until: Until::Tail, ..ProjectOptions::default() };
    let query = arguments.required_query()?;
    if arguments.redact {
        client.project(query, &mut RedactingModel(&mut model), options).await?;
    } else {
        client.project(query, &mut model, options).await?;
    }
    let Model { position, entries, redacted, sizes, .. } = model;
    Ok(json!({"position": position, "entries": entries, "redacted": redacted, "sizes": sizes}))
}
