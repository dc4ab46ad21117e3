//! Checks of the repository itself: bills of materials, images, citations and imports.

mod arrows;
mod citations;
mod decisions;
mod images;
mod sbom;
