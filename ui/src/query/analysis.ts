// All that needs the parser of PromQL. It is loaded beside the page: `loadAnalysis()`.
export { mendExpression } from '../promql/mends';
export { narrowByLabel } from '../promql/narrow';
export { excursionsOf, parseComparison } from '../promql/syntax';
export { findReasons } from './empty/reasons';
export { readPartCosts } from './explain/part-costs';
