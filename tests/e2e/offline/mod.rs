//! Sites without a network: bundles, images in a single file, and jobs of Slurm.

mod bundles;
mod single_files;
mod slurm;
