//! Checks of the repository itself: images, citations, documentation, imports and versions.

mod architecture;
mod citations;
mod documentation;
mod figures;
mod guides;
mod images;
mod imports;
mod layers;
mod release;
mod version;
