//! A matrix in the form that the kernels read.

use crate::field::Factor;
use crate::matrix::Matrix;

/// A matrix ready to be multiplied: one row per output, one column per input.
#[derive(Debug)]
pub struct Plan {
    pub(super) outputs: usize,
    pub(super) inputs: usize,
    /// The matrix entries in column-major order: all outputs' factors for the first input, then those for the next
    /// input.
    pub(super) factors: Vec<Factor>,
}

impl Plan {
    /// Prepares `matrix`.
    pub fn new(matrix: &Matrix) -> Plan {
        let outputs = matrix.rows();
        let inputs = matrix.columns();
        let factors = (0..inputs)
            .flat_map(|input| (0..outputs).map(move |output| Factor::new(matrix.row(output)[input])))
            .collect();
        Plan { outputs, inputs, factors }
    }
}
