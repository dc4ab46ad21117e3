//! Checks of the repository itself: images, citations and imports.

mod citations;
mod decisions;
mod images;
mod imports;
mod release;
