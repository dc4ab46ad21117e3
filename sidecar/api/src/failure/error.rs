//! The error type of this crate's requests.

use std::ops::{Deref, DerefMut};
use synod_proto::v1::Failure;
use tonic::Status;

/// A [`Failure`] on its way to a client. It is boxed, because it is much larger than most responses.
///
/// The errors of the crates below convert into this type, so that those crates need not know the errors of the API.
#[derive(Clone, Debug, PartialEq)]
pub struct Error(Box<Failure>);

impl Error {
    /// Boxes a failure.
    pub fn new(failure: Failure) -> Error {
        Error(Box::new(failure))
    }

    /// The failure, as it is sent.
    pub fn into_failure(self) -> Failure {
        *self.0
    }
}

impl Deref for Error {
    type Target = Failure;

    fn deref(&self) -> &Failure {
        &self.0
    }
}

impl DerefMut for Error {
    fn deref_mut(&mut self) -> &mut Failure {
        &mut self.0
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        Error::new(failure)
    }
}

impl From<Box<Failure>> for Error {
    fn from(failure: Box<Failure>) -> Error {
        Error(failure)
    }
}

impl From<Error> for Box<Failure> {
    fn from(error: Error) -> Box<Failure> {
        error.0
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        error.0.into()
    }
}
