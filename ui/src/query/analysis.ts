// All that needs the parser of PromQL. It is loaded beside the page: `loadAnalysis()`.
export { mendExpression } from '../promql/mends';
export { narrowByLabel } from '../promql/narrow';
export { excursionsOf, parseComparison } from '../promql/syntax';
export { readPartCosts } from './explain/part-costs';
