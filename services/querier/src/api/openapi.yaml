# tests/e2e/tests/openapi.rs compares this file with the router, and sends its examples to a server.
openapi: 3.1.0
info:
  title: Narthex
  version: v1
  description: >-
    The routes of `narthex all`. In a cluster, queriers serve them or pass them on. Mimir's prefix `/prometheus` may
    stand before `/api/v1`, `/config/v1` and `/federate`. Where GET and POST are both listed, POST takes the parameters
    of GET as a form. `docs/reference/http-api.md` has the details.
  license: {name: Apache-2.0, identifier: Apache-2.0}
# Relative to this file, so that it holds below any path of a proxy.
servers: [{url: ../..}]
security: [{}, {password: []}, {token: []}]
tags: [{name: queries}, {name: writes}, {name: targets}, {name: rules}, {name: blocks}, {name: admin}, {name: status}]
paths:
  /api/v1/query:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: query
      tags: [queries]
      summary: Evaluates an expression at one time
      parameters:
        - {$ref: "#/components/parameters/query"}
        - {$ref: "#/components/parameters/time"}
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/lookback_delta"}
        - {$ref: "#/components/parameters/stats"}
        - {$ref: "#/components/parameters/pushdown"}
        - {$ref: "#/components/parameters/partial_response"}
        - {$ref: "#/components/parameters/dedup"}
      responses: {"200": {$ref: "#/components/responses/Query"}, default: {$ref: "#/components/responses/Error"}}
    post:
      operationId: queryPost
      tags: [queries]
      summary: Evaluates an expression at one time
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [query]
              properties:
                query: {type: string}
                time: {type: string}
                limit: {type: integer}
                timeout: {type: string}
                lookback_delta: {type: string}
                stats: {enum: ["true", all]}
                pushdown: {enum: ["true", "false", always]}
                partial_response: {type: boolean}
                dedup: {type: boolean}
      responses: {"200": {$ref: "#/components/responses/Query"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/query_range:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: queryRange
      tags: [queries]
      summary: Evaluates an expression at each step of a range
      parameters:
        - {$ref: "#/components/parameters/query"}
        - {$ref: "#/components/parameters/requiredStart"}
        - {$ref: "#/components/parameters/requiredEnd"}
        - name: step
          in: query
          required: true
          description: Seconds, or a duration such as 1m.
          schema: {type: string}
          example: 1m
        - name: histograms
          in: query
          description: With chunks, native histograms come without loss in `histogramChunks`.
          schema: {enum: [chunks]}
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/lookback_delta"}
        - {$ref: "#/components/parameters/stats"}
        - {$ref: "#/components/parameters/pushdown"}
        - {$ref: "#/components/parameters/partial_response"}
        - {$ref: "#/components/parameters/dedup"}
      responses: {"200": {$ref: "#/components/responses/Query"}, default: {$ref: "#/components/responses/Error"}}
    post:
      operationId: queryRangePost
      tags: [queries]
      summary: Evaluates an expression at each step of a range
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [query, start, end, step]
              properties:
                query: {type: string}
                start: {type: string}
                end: {type: string}
                step: {type: string}
                histograms: {enum: [chunks]}
                limit: {type: integer}
                timeout: {type: string}
                lookback_delta: {type: string}
                stats: {enum: ["true", all]}
                pushdown: {enum: ["true", "false", always]}
                partial_response: {type: boolean}
                dedup: {type: boolean}
      responses: {"200": {$ref: "#/components/responses/Query"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/query_exemplars:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: queryExemplars
      tags: [queries]
      summary: Returns the exemplars of the series that an expression selects
      parameters:
        - {$ref: "#/components/parameters/query"}
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
        - {$ref: "#/components/parameters/dedup"}
      responses: {"200": {$ref: "#/components/responses/Exemplars"}, default: {$ref: "#/components/responses/Error"}}
    post:
      operationId: queryExemplarsPost
      tags: [queries]
      summary: Returns the exemplars of the series that an expression selects
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [query]
              properties: {query: {type: string}, start: {type: string}, end: {type: string}, dedup: {type: boolean}}
      responses: {"200": {$ref: "#/components/responses/Exemplars"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/explain:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: explain
      tags: [queries]
      summary: Evaluates each part of an expression, and shows how the whole query ran
      parameters:
        - {$ref: "#/components/parameters/query"}
        - {$ref: "#/components/parameters/time"}
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
        - {name: step, in: query, description: "With start and end, explains a range query.", schema: {type: string}}
        - {name: only, in: query, description: Only why the expression is empty., schema: {enum: [reasons]}}
        - {$ref: "#/components/parameters/timeout"}
      responses: {"200": {$ref: "#/components/responses/Explanation"}, default: {$ref: "#/components/responses/Error"}}
    post:
      operationId: explainPost
      tags: [queries]
      summary: Evaluates each part of an expression, and shows how the whole query ran
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [query]
              properties:
                query: {type: string}
                time: {type: string}
                start: {type: string}
                end: {type: string}
                step: {type: string}
                only: {enum: [reasons]}
                timeout: {type: string}
      responses: {"200": {$ref: "#/components/responses/Explanation"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/changes:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: changes
      tags: [queries]
      summary: Lists the metrics that behave differently in a range than before it
      parameters:
        - {name: "match[]", in: query, required: true, description: One selector., schema: {type: string}, example: up}
        - {name: start, in: query, description: The default is 15 minutes before the end., schema: {type: string}}
        - {name: end, in: query, description: The default is now., schema: {type: string}}
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/timeout"}
      responses: {"200": {$ref: "#/components/responses/Changes"}, default: {$ref: "#/components/responses/Error"}}
    post:
      operationId: changesPost
      tags: [queries]
      summary: Lists the metrics that behave differently in a range than before it
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: ["match[]"]
              properties:
                match[]: {type: string}
                start: {type: string}
                end: {type: string}
                limit: {type: integer}
                timeout: {type: string}
      responses: {"200": {$ref: "#/components/responses/Changes"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/format_query:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: formatQuery
      tags: [queries]
      summary: Formats an expression
      parameters: [{$ref: "#/components/parameters/query"}]
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: string}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: formatQueryPost
      tags: [queries]
      summary: Formats an expression
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema: {type: object, required: [query], properties: {query: {type: string}}}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: string}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/parse_query:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: parseQuery
      tags: [queries]
      summary: Returns the syntax tree of an expression
      parameters: [{$ref: "#/components/parameters/query"}]
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data: {type: object, required: [type], properties: {type: {type: string}}, additionalProperties: true}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: parseQueryPost
      tags: [queries]
      summary: Returns the syntax tree of an expression
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema: {type: object, required: [query], properties: {query: {type: string}}}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data: {type: object, required: [type], properties: {type: {type: string}}, additionalProperties: true}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/series:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: series
      tags: [queries]
      summary: Lists the labels of series
      parameters:
        - {$ref: "#/components/parameters/requiredMatch"}
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/partial_response"}
        - {$ref: "#/components/parameters/dedup"}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: array, items: {$ref: "#/components/schemas/Labels"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: seriesPost
      tags: [queries]
      summary: Lists the labels of series
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: ["match[]"]
              properties:
                match[]: {type: array, items: {type: string}}
                start: {type: string}
                end: {type: string}
                limit: {type: integer}
                partial_response: {type: boolean}
                dedup: {type: boolean}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: array, items: {$ref: "#/components/schemas/Labels"}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/labels:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: labelNames
      tags: [queries]
      summary: Lists label names
      parameters:
        - {$ref: "#/components/parameters/match"}
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/partial_response"}
        - {$ref: "#/components/parameters/dedup"}
      responses: {"200": {$ref: "#/components/responses/Texts"}, default: {$ref: "#/components/responses/Error"}}
    post:
      operationId: labelNamesPost
      tags: [queries]
      summary: Lists label names
      requestBody:
        required: false
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                match[]: {type: array, items: {type: string}}
                start: {type: string}
                end: {type: string}
                limit: {type: integer}
                partial_response: {type: boolean}
                dedup: {type: boolean}
      responses: {"200": {$ref: "#/components/responses/Texts"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/label/{name}/values:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: labelValues
      tags: [queries]
      summary: Lists the values of a label
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the label.
          schema: {type: string}
          example: job
        - {$ref: "#/components/parameters/match"}
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/partial_response"}
        - {$ref: "#/components/parameters/dedup"}
      responses: {"200": {$ref: "#/components/responses/Texts"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/metadata:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: metadata
      tags: [queries]
      summary: Returns type, unit and help of metrics
      parameters:
        - {$ref: "#/components/parameters/metric"}
        - {$ref: "#/components/parameters/limit"}
        - {name: limit_per_metric, in: query, description: The most entries for one metric., schema: {type: integer}}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    additionalProperties:
                      type: array
                      items:
                        type: object
                        required: [type, unit, help]
                        properties: {type: {type: string}, unit: {type: string}, help: {type: string}}
        default: {$ref: "#/components/responses/Error"}
  /federate:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: federate
      tags: [queries]
      summary: Returns the newest sample of series, for another server to scrape
      parameters:
        - {$ref: "#/components/parameters/requiredMatch"}
        - {$ref: "#/components/parameters/partial_response"}
        - {$ref: "#/components/parameters/dedup"}
      responses:
        "200":
          description: A page in the format that Accept asks for.
          content: {text/plain: {}, application/vnd.google.protobuf: {}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/read:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: remoteRead
      tags: [queries]
      summary: Remote read
      description: The body is a ReadRequest, compressed with snappy.
      parameters:
        - name: stored
          in: query
          description: Returns the series as they are stored, without external labels and foreign buckets.
          schema: {type: boolean}
        - name: shard
          in: query
          description: With stored, the part of the series to return, from 0.
          schema: {type: integer}
        - {name: shards, in: query, description: "The number of parts, a power of two.", schema: {type: integer}}
      requestBody: {required: true, content: {application/x-protobuf: {}}}
      responses:
        "200":
          description: Samples, or a stream of chunks, as the request asks.
          content: {application/x-protobuf: {}, application/x-streamed-protobuf: {}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/stores:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: stores
      tags: [queries]
      summary: Lists the endpoints that queries read, by their type
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: object, additionalProperties: {type: array, items: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/write:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: remoteWrite
      tags: [writes]
      summary: Remote write 1.0 and 2.0
      description: The body is compressed with snappy. After 400, the valid samples are stored. Retry after 503.
      requestBody: {required: true, content: {application/x-protobuf: {}}}
      responses:
        "202": {description: "The samples are those of the standby of an HA pair, and are dropped."}
        "204": {description: All samples are on disk.}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/push:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: mimirPush
      tags: [writes]
      summary: Mimir's path for /api/v1/write
      requestBody: {required: true, content: {application/x-protobuf: {}}}
      responses:
        "202": {description: "The samples are those of the standby of an HA pair, and are dropped."}
        "204": {description: All samples are on disk.}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/import/prometheus:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: importText
      tags: [writes]
      summary: Stores samples in the text format or OpenMetrics
      parameters:
        - {$ref: "#/components/parameters/extra_label"}
        - {$ref: "#/components/parameters/pushTimestamp"}
      requestBody: {required: true, content: {text/plain: {example: backup_bytes 1024}}}
      responses:
        "204": {description: All samples are on disk.}
        default: {$ref: "#/components/responses/Error"}
    put:
      operationId: importTextPut
      tags: [writes]
      summary: Stores samples in the text format or OpenMetrics
      parameters:
        - {$ref: "#/components/parameters/extra_label"}
        - {$ref: "#/components/parameters/pushTimestamp"}
      requestBody: {required: true, content: {text/plain: {example: backup_bytes 1024}}}
      responses:
        "204": {description: All samples are on disk.}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/import/prometheus/metrics/{labels}:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: importGroup
      tags: [writes]
      summary: The same, with labels in the path of a Pushgateway
      parameters:
        - {$ref: "#/components/parameters/groupingKey"}
        - {$ref: "#/components/parameters/extra_label"}
        - {$ref: "#/components/parameters/pushTimestamp"}
      requestBody: {required: true, content: {text/plain: {example: backup_bytes 1024}}}
      responses:
        "200": {description: All samples are on disk.}
        default: {$ref: "#/components/responses/Error"}
    put:
      operationId: importGroupPut
      tags: [writes]
      summary: The same, with labels in the path of a Pushgateway
      parameters:
        - {$ref: "#/components/parameters/groupingKey"}
        - {$ref: "#/components/parameters/extra_label"}
        - {$ref: "#/components/parameters/pushTimestamp"}
      requestBody: {required: true, content: {text/plain: {example: backup_bytes 1024}}}
      responses:
        "200": {description: All samples are on disk.}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/otlp/v1/metrics:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: otlp
      tags: [writes]
      summary: Receives OTLP metrics
      description: Needs --web.enable-otlp-receiver. An error is a Status message in the format of the request.
      requestBody:
        required: true
        content: {application/x-protobuf: {}, application/json: {example: {resourceMetrics: []}}}
      responses:
        "200":
          description: All samples are on disk. The message is empty.
          content: {application/x-protobuf: {}, application/json: {}}
        default: {$ref: "#/components/responses/Error"}
  /otlp/v1/metrics:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: mimirOtlp
      tags: [writes]
      summary: Mimir's path for /api/v1/otlp/v1/metrics
      requestBody:
        required: true
        content: {application/x-protobuf: {}, application/json: {example: {resourceMetrics: []}}}
      responses:
        "200":
          description: All samples are on disk. The message is empty.
          content: {application/x-protobuf: {}, application/json: {}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/targets:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: targets
      tags: [targets]
      summary: Lists targets
      parameters:
        - {name: state, in: query, description: Which targets to list., schema: {enum: [active, dropped, any]}}
        - {name: scrapePool, in: query, description: Only the targets of this job., schema: {type: string}}
        - {name: health, in: query, description: Only such active targets., schema: {enum: [up, down, unknown]}}
        - name: discoveredLabels
          in: query
          description: With false, active targets lack their discovered labels.
          schema: {type: boolean}
        - name: details
          in: query
          description: With true, the response has `jobs`, and a target with a fault has `details`.
          schema: {type: boolean}
          example: true
        - {name: droppedSearch, in: query, description: "Words that a dropped target must have in its job or labels, or after a minus must not.", schema: {type: string}}
        - {name: droppedOffset, in: query, description: Dropped targets to skip., schema: {type: integer}}
        - {name: droppedLimit, in: query, description: Most dropped targets to list., schema: {type: integer}, example: 50}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [activeTargets, droppedTargets]
                    properties:
                      activeTargets: {type: array, items: {$ref: "#/components/schemas/Target"}}
                      droppedTargets:
                        type: array
                        items:
                          type: object
                          required: [scrapePool]
                          properties:
                            discoveredLabels: {$ref: "#/components/schemas/Labels"}
                            scrapePool: {type: string}
                          additionalProperties: true
                      droppedTargetCounts: {type: [object, "null"], additionalProperties: {type: integer}}
                      droppedMatches: {type: integer}
                      jobs: {type: object, additionalProperties: {$ref: "#/components/schemas/Job"}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/next_scrape:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: nextScrape
      tags: [targets]
      summary: Waits for the next scrape of a target, and shows the fate of each line
      description: For operators. Needs `--web.enable-admin-api`.
      parameters:
        - {name: scrapePool, in: query, required: true, description: The job., schema: {type: string}, example: narthex}
        - name: labels
          in: query
          required: true
          description: Some or all labels of the target, as a JSON object.
          schema: {type: string}
          example: '{"job":"narthex"}'
        - {name: scrapeUrl, in: query, description: Chooses among targets with these labels., schema: {type: string}}
        - {name: search, in: query, description: Only the lines that contain this text., schema: {type: string}}
        - {name: timeout, in: query, description: "How long to wait, at most `--query.timeout`.", schema: {type: string}}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [scrapeUrl, labels, time, error, writeRefusals, counts, lines]
                    properties:
                      scrapeUrl: {type: string}
                      labels: {$ref: "#/components/schemas/Labels"}
                      time: {type: string, format: date-time}
                      error: {type: string, description: Why no sample was stored. Empty after success.}
                      writeRefusals:
                        description: What storage rejected of a write that this scrape shared with others.
                        type: array
                        items: {type: string}
                      counts: {type: object, description: Lines by fate., additionalProperties: {type: integer}}
                      lines:
                        type: array
                        items:
                          type: object
                          required: [number, text, fate]
                          properties:
                            number: {type: integer}
                            text: {type: string}
                            fate: {enum: [stored, mixed, dropped, refused, invalid, discarded, other]}
                            series: {type: string}
                            rule: {type: object, properties: {index: {type: integer}, text: {type: string}}}
                            reason: {$ref: "#/components/schemas/RefusalReason"}
                            error: {type: string}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/targets/metadata:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: targetMetadata
      tags: [targets]
      summary: Returns the metadata that each target exposes
      parameters:
        - {name: match_target, in: query, description: A selector for the labels of targets., schema: {type: string}}
        - {$ref: "#/components/parameters/metric"}
        - {$ref: "#/components/parameters/limit"}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: array
                    items:
                      type: object
                      required: [target, type, help, unit]
                      properties:
                        target: {$ref: "#/components/schemas/Labels"}
                        metric: {type: string}
                        type: {type: string}
                        help: {type: string}
                        unit: {type: string}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/targets/relabel_steps:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: relabelSteps
      tags: [targets]
      summary: Applies the relabelling of a job to labels, rule by rule
      parameters:
        - {name: scrapePool, in: query, required: true, description: The job., schema: {type: string}, example: narthex}
        - name: labels
          in: query
          required: true
          description: The labels, as a JSON object.
          schema: {type: string}
          example: '{"job":"narthex"}'
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [steps]
                    properties:
                      steps:
                        type: array
                        items:
                          type: object
                          required: [rule, output, keep]
                          properties:
                            rule: {type: object}
                            output: {$ref: "#/components/schemas/Labels"}
                            keep: {type: boolean}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/scrape_pools:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: scrapePools
      tags: [targets]
      summary: Lists the jobs
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [scrapePools]
                    properties: {scrapePools: {type: array, items: {type: string}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/rules:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: rules
      tags: [rules]
      summary: Lists rule groups with their state
      parameters:
        - {name: type, in: query, description: Only rules of this type., schema: {enum: [alert, record]}}
        - name: rule_name[]
          in: query
          description: Only rules of these names.
          schema: {type: array, items: {type: string}}
        - name: rule_group[]
          in: query
          description: Only groups of these names.
          schema: {type: array, items: {type: string}}
        - name: file[]
          in: query
          description: Only groups of these files or namespaces.
          schema: {type: array, items: {type: string}}
        - name: match[]
          in: query
          description: Only rules whose labels match one of these selectors.
          schema: {type: array, items: {type: string}}
        - {name: exclude_alerts, in: query, description: Leaves the alerts out., schema: {type: boolean}}
        - {name: group_limit, in: query, description: The most groups on a page., schema: {type: integer}}
        - name: group_next_token
          in: query
          description: The groupNextToken of the page before.
          schema: {type: string}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [groups]
                    properties:
                      groups: {type: array, items: {$ref: "#/components/schemas/RuleGroup"}}
                      groupNextToken: {type: string}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/preview:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: previewRules
      tags: [rules]
      summary: Returns when the alerts of a rule group would have fired
      parameters:
        - name: group
          in: query
          required: true
          description: One rule group as YAML.
          schema: {type: string}
          example: "{name: sums, interval: 1m, rules: [{alert: Up, expr: up == 1}]}"
        - {$ref: "#/components/parameters/requiredStart"}
        - name: end
          in: query
          description: Seconds since 1970, or RFC 3339. The default is now.
          schema: {type: string}
          example: "2026-01-01T00:10:00Z"
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/lookback_delta"}
        - {$ref: "#/components/parameters/partial_response"}
        - {$ref: "#/components/parameters/dedup"}
      responses: {"200": {$ref: "#/components/responses/Preview"}, default: {$ref: "#/components/responses/Error"}}
    post:
      operationId: previewRulesPost
      tags: [rules]
      summary: Returns when the alerts of a rule group would have fired
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [group, start]
              properties:
                group: {type: string}
                start: {type: string}
                end: {type: string}
                limit: {type: integer}
                timeout: {type: string}
                lookback_delta: {type: string}
                partial_response: {type: boolean}
                dedup: {type: boolean}
      responses: {"200": {$ref: "#/components/responses/Preview"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/alerts:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: alerts
      tags: [rules]
      summary: Lists pending and firing alerts
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [alerts]
                    properties: {alerts: {type: array, items: {$ref: "#/components/schemas/Alert"}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/episodes:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: alertEpisodes
      tags: [rules]
      summary: Lists when alerts have fired, newest first
      parameters:
        - {name: name, in: query, description: Only the alerts of this name., schema: {type: string}}
        - {name: labels, in: query, description: "Only those of the rule with these labels, as JSON.", schema: {type: string}}
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
        - {$ref: "#/components/parameters/lookback_delta"}
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/partial_response"}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: array, items: {$ref: "#/components/schemas/Episode"}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/alertmanagers:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: alertmanagers
      tags: [rules]
      summary: Lists Alertmanagers
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [activeAlertmanagers, droppedAlertmanagers]
                    properties:
                      activeAlertmanagers:
                        type: array
                        items: {type: object, required: [url], properties: {url: {type: string}}}
                      droppedAlertmanagers:
                        type: array
                        items: {type: object, required: [url], properties: {url: {type: string}}}
        default: {$ref: "#/components/responses/Error"}
  /config/v1/rules:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: storedRules
      tags: [rules]
      summary: Returns the stored rule groups, by namespace
      description: Needs --web.enable-rules-api.
      responses:
        "200": {description: Success., content: {application/yaml: {}}}
        default: {$ref: "#/components/responses/Error"}
  /config/v1/rules/{namespace}:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: namespace
      tags: [rules]
      summary: Returns the groups of a namespace
      description: Needs --web.enable-rules-api.
      parameters: [{$ref: "#/components/parameters/namespace"}]
      responses:
        "200": {description: Success., content: {application/yaml: {}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: setRuleGroup
      tags: [rules]
      summary: Creates or replaces a rule group
      description: Needs --web.enable-rules-api.
      parameters: [{$ref: "#/components/parameters/namespace"}]
      requestBody:
        required: true
        content: {application/yaml: {example: "{name: sums, interval: 1m, rules: [{alert: Up, expr: up == 1}]}"}}
      responses:
        "202": {description: The change is stored., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteNamespace
      tags: [rules]
      summary: Deletes the groups of a namespace
      description: Needs --web.enable-rules-api.
      parameters: [{$ref: "#/components/parameters/namespace"}]
      responses:
        "202": {description: The change is stored., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
  /config/v1/rules/{namespace}/{group}:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: ruleGroup
      tags: [rules]
      summary: Returns a rule group
      description: Needs --web.enable-rules-api.
      parameters:
        - {$ref: "#/components/parameters/namespace"}
        - name: group
          in: path
          required: true
          description: The name of the group.
          schema: {type: string}
          example: sums
      responses:
        "200": {description: Success., content: {application/yaml: {}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteRuleGroup
      tags: [rules]
      summary: Deletes a rule group
      description: Needs --web.enable-rules-api.
      parameters:
        - {$ref: "#/components/parameters/namespace"}
        - name: group
          in: path
          required: true
          description: The name of the group.
          schema: {type: string}
          example: sums
      responses:
        "202": {description: The change is stored., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/backup:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: backupContents
      tags: [blocks]
      summary: Lists what a backup of the tenant must save
      description: Needs --web.enable-backup-api.
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [cluster, predecessors, tenant, time, complete_before, blocks, deletions, rule_groups, holes, retention, expired_before, foreign]
                    properties:
                      cluster: {type: string}
                      predecessors: {type: array, items: {type: string}}
                      tenant: {type: string}
                      time: {type: integer}
                      complete_before: {type: integer}
                      blocks:
                        type: array
                        items:
                          type: object
                          required: [meta, deletions]
                          properties: {meta: {type: object}, deletions: {type: array, items: {type: string}}}
                      deletions: {type: object, additionalProperties: {type: array, items: {type: object}}}
                      rule_groups: {type: array, items: {type: object}}
                      holes: {type: array, items: {type: array, items: {type: integer}}}
                      retention: {type: [object, "null"]}
                      expired_before: {type: [integer, "null"]}
                      foreign: {type: array, items: {type: string}}
                      spreads_within_ms: {type: integer}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/backup/blocks/{block}:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: blockFiles
      tags: [blocks]
      summary: Lists the files of a block, with their sizes
      description: Needs --web.enable-backup-api.
      parameters: [{$ref: "#/components/parameters/block"}]
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: object, additionalProperties: {type: integer}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/backup/blocks/{block}/{path}:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: blockFile
      tags: [blocks]
      summary: Returns a file of a block
      description: Needs --web.enable-backup-api.
      parameters:
        - {$ref: "#/components/parameters/block"}
        - name: path
          in: path
          required: true
          description: The path within the block. It can contain a slash.
          schema: {type: string}
          example: index
      responses:
        "200": {description: The file as it is stored., content: {application/octet-stream: {}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/backup/emptied/{block}:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: blockEmptied
      tags: [blocks]
      summary: Whether a block was removed because all of its samples were deleted
      description: Needs --web.enable-backup-api.
      parameters: [{$ref: "#/components/parameters/block"}]
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: boolean}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/backup/complete:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: completeBackup
      tags: [blocks]
      summary: Records the time of a finished backup
      description: Needs --web.enable-backup-api.
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/admin/losses:
    post:
      operationId: recordLosses
      tags: [blocks]
      summary: Records time ranges in which samples are lost, so that queries warn about them
      description: Needs --web.enable-backup-api.
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: array, items: {type: array, items: {type: integer}}}
            example: []
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/upload/limits:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: uploadLimits
      tags: [blocks]
      summary: Returns the limits for uploads, and the retention of the tenant
      description: Needs --web.enable-block-upload.
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                required: [block_bytes_max, parquet, retention_ms, retention_min_ms, retention_bytes, retention_by_series]
                properties:
                  block_bytes_max: {type: integer}
                  block_version_max: {type: integer}
                  spreads_within_ms: {type: integer}
                  parquet: {type: boolean}
                  retention_ms: {type: [integer, "null"]}
                  retention_min_ms: {type: [integer, "null"]}
                  retention_bytes: {type: [integer, "null"]}
                  retention_by_series:
                    type: array
                    items:
                      type: object
                      required: [match, retention_ms]
                      properties: {match: {type: string}, retention_ms: {type: [integer, "null"]}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/upload/block/{block}/start:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: startUpload
      tags: [blocks]
      summary: Starts the upload of a block
      description: Needs --web.enable-block-upload. The body is the block's meta.json, with thanos.files.
      parameters:
        - {$ref: "#/components/parameters/block"}
        - name: as_of
          in: query
          description: Milliseconds since 1970. Later deletions apply to the block.
          schema: {type: integer}
        - name: X-Narthex-Accept-Retention
          in: header
          description: Accepts a block that is too old; with any, also one that exceeds the size.
          schema: {enum: [age, any]}
      requestBody: {required: true, content: {application/json: {schema: {type: object}}}}
      responses: {"200": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/upload/block/{block}/files:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: uploadFile
      tags: [blocks]
      summary: Uploads a file of a block
      description: Needs --web.enable-block-upload.
      parameters:
        - {$ref: "#/components/parameters/block"}
        - name: path
          in: query
          required: true
          description: The path within the block.
          schema: {type: string}
          example: index
      requestBody: {required: true, content: {application/octet-stream: {}}}
      responses: {"200": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/upload/block/{block}/finish:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: finishUpload
      tags: [blocks]
      summary: Ends an upload, and starts the check of the block
      description: Needs --web.enable-block-upload.
      parameters: [{$ref: "#/components/parameters/block"}]
      responses: {"200": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/upload/block/{block}/check:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: checkUpload
      tags: [blocks]
      summary: Returns the state of an upload
      description: Needs --web.enable-block-upload.
      parameters: [{$ref: "#/components/parameters/block"}]
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                type: object
                required: [result]
                properties:
                  result: {enum: [uploading, validating, failed, complete]}
                  error: {type: string}
                  status: {type: integer}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/admin/tsdb/delete_series:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: deleteSeries
      tags: [admin]
      summary: Deletes samples
      description: Needs --web.enable-admin-api.
      parameters:
        - name: match[]
          in: query
          required: true
          description: Selectors. A series must match one of them.
          schema: {type: array, items: {type: string}}
          example: ['{job="old"}']
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
    put:
      operationId: deleteSeriesPut
      tags: [admin]
      summary: Deletes samples
      description: Needs --web.enable-admin-api.
      parameters:
        - name: match[]
          in: query
          required: true
          description: Selectors. A series must match one of them.
          schema: {type: array, items: {type: string}}
          example: ['{job="old"}']
        - {$ref: "#/components/parameters/start"}
        - {$ref: "#/components/parameters/end"}
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/admin/tsdb/clean_tombstones:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: cleanTombstones
      tags: [admin]
      summary: Starts to remove deleted samples from blocks, and responds at once
      description: Needs --web.enable-admin-api.
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
    put:
      operationId: cleanTombstonesPut
      tags: [admin]
      summary: Starts to remove deleted samples from blocks, and responds at once
      description: Needs --web.enable-admin-api.
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/admin/tsdb/snapshot:
    post:
      operationId: snapshot
      tags: [admin]
      summary: Makes a snapshot, in one process whose bucket is a folder
      description: Needs --web.enable-admin-api.
      parameters:
        - name: skip_head
          in: query
          description: Leaves out the samples that are in no block yet.
          schema: {type: boolean}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: object, required: [name], properties: {name: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
    put:
      operationId: snapshotPut
      tags: [admin]
      summary: Makes a snapshot, in one process whose bucket is a folder
      description: Needs --web.enable-admin-api.
      parameters:
        - name: skip_head
          in: query
          description: Leaves out the samples that are in no block yet.
          schema: {type: boolean}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: object, required: [name], properties: {name: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/admin/removals/now:
    post:
      operationId: removeNow
      tags: [admin]
      summary: Ends the wait of announced removals
      description: Needs --web.enable-admin-api.
      responses: {"200": {$ref: "#/components/responses/Removals"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/status/queries/{id}/cancel:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    post:
      operationId: cancelQuery
      tags: [admin]
      summary: Cancels a running query
      description: Needs --web.enable-admin-api.
      parameters:
        - name: id
          in: path
          required: true
          description: The id in /api/v1/status/queries.
          schema: {type: string}
          example: "0"
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
    put:
      operationId: cancelQueryPut
      tags: [admin]
      summary: Cancels a running query
      description: Needs --web.enable-admin-api.
      parameters:
        - name: id
          in: path
          required: true
          description: The id in /api/v1/status/queries.
          schema: {type: string}
          example: "0"
      responses: {"204": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /-/reload:
    post:
      operationId: reload
      tags: [admin]
      summary: Reloads the configuration
      description: Needs --web.enable-lifecycle. In a cluster, the response has a line of text for each other node.
      responses: {"200": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
    put:
      operationId: reloadPut
      tags: [admin]
      summary: Reloads the configuration
      description: Needs --web.enable-lifecycle. In a cluster, the response has a line of text for each other node.
      responses: {"200": {description: Success.}, default: {$ref: "#/components/responses/Error"}}
  /-/quit:
    post:
      operationId: quit
      tags: [admin]
      summary: Stops the process
      description: Needs --web.enable-lifecycle.
      responses: {"200": {$ref: "#/components/responses/Text"}, default: {$ref: "#/components/responses/Error"}}
    put:
      operationId: quitPut
      tags: [admin]
      summary: Stops the process
      description: Needs --web.enable-lifecycle.
      responses: {"200": {$ref: "#/components/responses/Text"}, default: {$ref: "#/components/responses/Error"}}
  /-/healthy:
    get:
      operationId: healthy
      tags: [status]
      summary: Responds while the process runs
      responses: {"200": {$ref: "#/components/responses/Text"}, default: {$ref: "#/components/responses/Error"}}
  /-/ready:
    get:
      operationId: ready
      tags: [status]
      summary: Whether the node can do its job, with a line for each problem
      responses:
        "200": {$ref: "#/components/responses/Text"}
        "503": {$ref: "#/components/responses/Text"}
        default: {$ref: "#/components/responses/Error"}
  /metrics:
    get:
      operationId: metrics
      tags: [status]
      summary: Returns the metrics of the process
      responses:
        "200":
          description: A page in the format that Accept asks for.
          content: {text/plain: {}, application/openmetrics-text: {}}
        default: {$ref: "#/components/responses/Error"}
  /version:
    get:
      operationId: version
      tags: [status]
      summary: Returns the data of /api/v1/status/buildinfo
      responses: {"200": {$ref: "#/components/responses/Text"}, default: {$ref: "#/components/responses/Error"}}
  /cluster:
    get:
      operationId: clusterPage
      tags: [status]
      summary: Returns /api/v1/status/cluster, or to a browser the web page
      responses: {"200": {$ref: "#/components/responses/Cluster"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/openapi.yaml:
    get:
      operationId: openapi
      tags: [status]
      summary: Returns this description
      responses:
        "200": {description: Success., content: {application/yaml: {}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/features:
    get:
      operationId: features
      tags: [status]
      summary: Says which features are on, by area
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data: {type: object, additionalProperties: {type: object, additionalProperties: {type: boolean}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/notifications:
    get:
      operationId: notifications
      tags: [status]
      summary: Lists the notices that the web page shows
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: array
                    items:
                      type: object
                      required: [text, date, active]
                      properties:
                        text: {type: string}
                        date: {type: string, format: date-time}
                        active: {type: boolean}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/notifications/live:
    get:
      operationId: liveNotifications
      tags: [status]
      summary: Streams the notices and their changes
      responses:
        "200":
          description: An event for each notice. The response ends when the process stops.
          content: {text/event-stream: {}}
        "204": {description: There are 16 subscribers already.}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/buildinfo:
    get:
      operationId: buildInfo
      tags: [status]
      summary: Returns the version of the API and of Narthex
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [version, revision, branch, buildUser, buildDate, goVersion]
                    properties:
                      version: {type: string}
                      revision: {type: string}
                      branch: {type: string}
                      buildUser: {type: string}
                      buildDate: {type: string}
                      goVersion: {type: string}
                      features: {type: object, additionalProperties: {type: string}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/runtimeinfo:
    get:
      operationId: runtimeInfo
      tags: [status]
      summary: Describes the process. A tenant gets only the times and its own retention
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [startTime, serverTime, CWD, hostname, reloadConfigSuccess, lastConfigTime, storageRetention, narthexVersion]
                    properties:
                      startTime: {type: string, format: date-time}
                      serverTime: {type: string, format: date-time}
                      CWD: {type: string}
                      hostname: {type: string}
                      reloadConfigSuccess: {type: boolean}
                      lastConfigTime: {type: string, format: date-time}
                      storageRetention: {type: string}
                      narthexVersion: {type: string}
                    additionalProperties: true
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/config:
    get:
      operationId: config
      tags: [status]
      summary: Returns the configuration, without secrets. A tenant gets only intervals and external labels
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: object, required: [yaml], properties: {yaml: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/flags:
    get:
      operationId: flags
      tags: [status]
      summary: Returns the values of all flags. A tenant gets only its own retention
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties: {data: {type: object, additionalProperties: {type: string}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/flags/given:
    get:
      operationId: givenFlags
      tags: [status]
      summary: Lists the flags on the command line
      responses: {"200": {$ref: "#/components/responses/Texts"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/status/cluster:
    get:
      operationId: cluster
      tags: [status]
      summary: Shows the cluster as this node sees it
      responses: {"200": {$ref: "#/components/responses/Cluster"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/status/problems:
    get:
      operationId: problems
      tags: [status]
      summary: Lists what does not work, worst first
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: array
                    items:
                      type: object
                      required: [name, severity, subject, node, nodes, since, description, advice]
                      properties:
                        name: {type: string}
                        severity: {enum: [critical, warning, info]}
                        subject: {type: string}
                        node: {type: [string, "null"]}
                        nodes: {type: array, items: {type: string}}
                        since: {type: string, format: date-time}
                        description: {type: string}
                        advice: {type: string}
                      additionalProperties: true
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/self_metrics:
    get:
      operationId: selfMetrics
      tags: [status]
      summary: Returns the metrics of the process as JSON
      parameters:
        - name: metric_name_pattern
          in: query
          description: A regular expression for the whole name.
          schema: {type: string}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: array
                    items:
                      type: object
                      required: [name, type, metric]
                      properties:
                        name: {type: string}
                        help: {type: string}
                        type: {type: string}
                        unit: {type: string}
                        metric: {type: array, items: {type: object}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/walreplay:
    get:
      operationId: walReplay
      tags: [status]
      summary: Shows how much of the WAL was read at the start
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [min, max, current]
                    properties: {min: {type: integer}, max: {type: integer}, current: {type: integer}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/tsdb:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: cardinality
      tags: [status]
      summary: Counts the series in memory
      parameters: [{$ref: "#/components/parameters/limit"}]
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [headStats, seriesCountByMetricName, labelValueCountByLabelName, memoryInBytesByLabelName, seriesCountByLabelValuePair]
                    properties:
                      headStats:
                        type: object
                        required: [numSeries, numLabelPairs, chunkCount, minTime, maxTime]
                        properties:
                          numSeries: {type: integer}
                          numLabelPairs: {type: integer}
                          chunkCount: {type: integer}
                          minTime: {type: integer}
                          maxTime: {type: integer}
                      seriesCountByMetricName: {$ref: "#/components/schemas/Counts"}
                      labelValueCountByLabelName: {$ref: "#/components/schemas/Counts"}
                      memoryInBytesByLabelName: {$ref: "#/components/schemas/Counts"}
                      seriesCountByLabelValuePair: {$ref: "#/components/schemas/Counts"}
                    additionalProperties: true
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/tsdb/blocks:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: blocks
      tags: [status]
      summary: Lists blocks
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [blocks]
                    properties:
                      blocks:
                        type: array
                        items:
                          type: object
                          required: [ulid, minTime, maxTime]
                          properties: {ulid: {type: string}, minTime: {type: integer}, maxTime: {type: integer}}
                          additionalProperties: true
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/usage:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: usage
      tags: [status]
      summary: Says which metrics and labels are used, and what could be saved
      parameters:
        - {$ref: "#/components/parameters/limit"}
        - {$ref: "#/components/parameters/metric"}
        - name: since
          in: query
          description: Earlier uses do not count. Seconds since 1970, or RFC 3339.
          schema: {type: string}
        - name: label
          in: query
          description: With metric, the printed rule sums over these labels.
          schema: {type: array, items: {type: string}}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [since, reason, reasonText, metricCount, seriesCount, unusedMetricCount, unusedSeriesCount, metrics]
                    properties:
                      since: {type: integer}
                      reason: {type: string}
                      reasonText: {type: string}
                      metricCount: {type: integer}
                      seriesCount: {type: integer}
                      unusedMetricCount: {type: integer}
                      unusedSeriesCount: {type: integer}
                      metrics:
                        type: array
                        items:
                          type: object
                          required: [name, state, series, lastUsed, savedSeries]
                          properties:
                            name: {type: string}
                            state: {enum: [used, unused, sentOn, unknown]}
                            series: {type: integer}
                            lastUsed: {type: [integer, "null"]}
                            savedSeries: {type: integer}
                          additionalProperties: true
                    additionalProperties: true
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/limits:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: limits
      tags: [status]
      summary: Shows use and limits of series and memory
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [groups, queries]
                    properties:
                      groups:
                        type: array
                        items:
                          type: object
                          required: [group, series, seriesLimit, bytes, bytesLimit, refused]
                          properties:
                            group: {type: integer}
                            series: {type: integer}
                            seriesLimit: {type: integer}
                            bytes: {type: integer}
                            bytesLimit: {type: integer}
                            refused: {type: array, items: {type: object}}
                      queries:
                        type: object
                        required: [bytes, bytesLimit]
                        properties: {bytes: {type: integer}, bytesLimit: {type: integer}}
                      budgets:
                        type: array
                        items:
                          type: object
                          required: [name, bytes, bytesLimit]
                          properties: {name: {type: string}, bytes: {type: integer}, bytesLimit: {type: integer}}
                          additionalProperties: true
                      tenants: {type: array, items: {type: object}}
                    additionalProperties: true
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/queries:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: queries
      tags: [status]
      summary: Lists running, slowest and most frequent queries
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [running, slowest, frequent]
                    properties:
                      running:
                        type: array
                        items:
                          type: object
                          required: [id, query, seconds]
                          properties: {id: {type: string}, query: {type: string}, seconds: {type: number}}
                          additionalProperties: true
                      slowest: {type: array, items: {$ref: "#/components/schemas/RankedQuery"}}
                      frequent: {type: array, items: {$ref: "#/components/schemas/RankedQuery"}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/pairs:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: pairs
      tags: [status]
      summary: Lists HA pairs with their owners
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [pairs]
                    properties:
                      pairs:
                        type: array
                        items:
                          type: object
                          required: [tenant, cluster, replica, since, standbyInSync]
                          properties:
                            tenant: {type: string}
                            cluster: {type: string}
                            replica: {type: string}
                            since: {type: string, format: date-time}
                            standbyInSync: {type: boolean}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/senders:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: senders
      tags: [status]
      summary: Lists the sites and connections that write for a tenant, the worst first
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [siteLabels, sites, connections]
                    properties:
                      siteLabels: {type: array, items: {type: string}}
                      sites:
                        type: array
                        items:
                          type: object
                          required: [labels, selector, state, newest, lagSeconds, targets]
                          properties:
                            labels: {type: object, additionalProperties: {type: string}}
                            selector: {type: string}
                            state: {enum: [silent, late, current, ended]}
                            newest: {type: number}
                            lagSeconds: {type: number, description: Negative if the site's clock is ahead.}
                            unconfirmedSeconds: {type: number, description: The age of the last successful read. Absent while reads succeed.}
                            intervalSeconds: {type: number}
                            targets: {type: integer}
                            hint: {type: [string, "null"]}
                      connections:
                        type: array
                        items:
                          type: object
                          required: [state, address, userAgent, token, idleSeconds, samplesPerSecond, refusals, nodes]
                          properties:
                            state: {enum: [refused, delayed, writing, idle]}
                            address: {type: string}
                            userAgent: {type: string}
                            token: {type: string}
                            idleSeconds: {type: number}
                            samplesPerSecond: {type: number}
                            refusals: {type: object, additionalProperties: {type: integer}}
                            lastRefusal:
                              type: [object, "null"]
                              properties: {reason: {type: string}, message: {type: string}, ageSeconds: {type: number}}
                            nodes: {type: array, items: {type: string}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/removals:
    get:
      operationId: removals
      tags: [status]
      summary: Lists announced and past removals of blocks, and deletions
      responses: {"200": {$ref: "#/components/responses/Removals"}, default: {$ref: "#/components/responses/Error"}}
  /api/v1/status/deletions:
    parameters: [{$ref: "#/components/parameters/tenant"}]
    get:
      operationId: deletions
      tags: [status]
      summary: Lists the deletions of the tenant
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [deletions, deletionCount]
                    properties:
                      deletions:
                        type: array
                        items:
                          type: object
                          required: [state]
                          properties: {state: {enum: [hidden, recent, erased]}}
                          additionalProperties: true
                      deletionCount: {type: integer}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/retention:
    post:
      operationId: previewRetention
      tags: [status]
      summary: Says what another retention would remove
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [tenant, retention_by_series]
              properties:
                tenant: {type: string}
                retention_ms: {type: [integer, "null"]}
                retention_by_series:
                  type: array
                  items:
                    type: object
                    required: [match, retention_ms]
                    properties: {match: {type: string}, retention_ms: {type: integer}}
            example: {tenant: anonymous, retention_ms: 259200000, retention_by_series: []}
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [blocks, storedBlocks, series, bytes, uncountedBlocks, text, unusedEntries]
                    properties:
                      blocks: {type: integer}
                      storedBlocks: {type: integer}
                      series: {type: integer}
                      bytes: {type: integer}
                      uncountedBlocks: {type: integer}
                      text: {type: string}
                      unusedEntries: {type: [array, "null"], items: {type: integer}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/tenants:
    get:
      operationId: tenants
      tags: [status]
      summary: Lists the tenants that the credentials may use
      responses:
        "200":
          description: Success.
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Success"}]
                required: [data]
                properties:
                  data:
                    type: object
                    required: [enabled, operator, default, tenants]
                    properties:
                      enabled: {type: boolean}
                      operator: {type: boolean}
                      anonymous: {type: boolean, description: "Present if tenants are enabled, and the request has no credentials and names no tenant."}
                      alsoReads: {type: array, items: {type: string}, description: "The further tenants that the token may query."}
                      canReadAll: {type: boolean, description: "Present if the credentials may send X-Scope-OrgID: @all."}
                      default: {type: string}
                      tenants:
                        type: array
                        items:
                          type: object
                          required: [name, rights]
                          properties:
                            name: {type: string}
                            rights: {type: array, items: {enum: [read, write, rules, admin, upload, backup]}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/status/tenants/unlisted:
    get:
      operationId: unlistedTenants
      tags: [status]
      summary: Lists tenants that have blocks and are not in the tenants file
      description: Needs --web.enable-backup-api.
      responses: {"200": {$ref: "#/components/responses/Texts"}, default: {$ref: "#/components/responses/Error"}}
components:
  securitySchemes:
    password: {type: http, scheme: basic, description: "A user of --web.config.file, or a token as the password."}
    token: {type: http, scheme: bearer, description: A token of the tenants file.}
  parameters:
    extra_label:
      name: extra_label
      in: query
      description: NAME=VALUE, set in every series.
      schema: {type: array, items: {type: string}}
      example: [instance=db1]
    pushTimestamp:
      name: timestamp
      in: query
      description: Milliseconds since 1970, for lines without a timestamp.
      schema: {type: integer}
    groupingKey:
      name: labels
      in: path
      required: true
      description: job/NAME, and further pairs of name and value. Its slashes are not escaped.
      schema: {type: string}
      example: job/backup
    query:
      name: query
      in: query
      required: true
      description: A PromQL expression.
      schema: {type: string}
      example: up
    time:
      name: time
      in: query
      description: Seconds since 1970, or RFC 3339. The default is now.
      schema: {type: string}
    start: {name: start, in: query, description: "Seconds since 1970, or RFC 3339.", schema: {type: string}}
    end: {name: end, in: query, description: "Seconds since 1970, or RFC 3339.", schema: {type: string}}
    requiredStart:
      name: start
      in: query
      required: true
      description: Seconds since 1970, or RFC 3339.
      schema: {type: string}
      example: "2026-01-01T00:00:00Z"
    requiredEnd:
      name: end
      in: query
      required: true
      description: Seconds since 1970, or RFC 3339.
      schema: {type: string}
      example: "2026-01-01T00:10:00Z"
    match:
      name: match[]
      in: query
      description: Selectors. A series must match one of them.
      schema: {type: array, items: {type: string}}
    requiredMatch:
      name: match[]
      in: query
      required: true
      description: Selectors. A series must match one of them.
      schema: {type: array, items: {type: string}}
      example: [up]
    limit: {name: limit, in: query, description: The most results to return., schema: {type: integer}}
    timeout:
      name: timeout
      in: query
      description: Seconds, or a duration such as 30s. It can only lower --query.timeout.
      schema: {type: string}
    lookback_delta:
      name: lookback_delta
      in: query
      description: Replaces --query.lookback-delta for this request.
      schema: {type: string}
    stats: {name: stats, in: query, description: Adds timings and counts of samples., schema: {enum: ["true", all]}}
    partial_response:
      name: partial_response
      in: query
      description: With true, missing data is a warning. Otherwise it is an error; with false, even if it is recorded as lost.
      schema: {type: boolean}
    dedup: {name: dedup, in: query, description: "With false, replicas are not merged.", schema: {type: boolean}}
    pushdown:
      name: pushdown
      in: query
      description: Whether ingesters and stores evaluate parts of the query.
      schema: {enum: ["true", "false", always]}
    metric: {name: metric, in: query, description: Only the metric of this name., schema: {type: string}}
    block:
      name: block
      in: path
      required: true
      description: The ULID of a block.
      schema: {type: string}
      example: 01ARZ3NDEKTSV4RRFFQ69G5FAV
    namespace:
      name: namespace
      in: path
      required: true
      description: It counts as the file of its groups.
      schema: {type: string}
      example: shop
    tenant:
      name: X-Scope-OrgID
      in: header
      description: The tenant, if tenants are on and no token names one. Reads also take several, as a|b.
      schema: {type: string}
  responses:
    Error:
      description: A failure. Writes, uploads, stored rules and routes outside of /api/v1 mostly respond with text.
      content:
        application/json:
          schema:
            type: object
            required: [status, errorType, error]
            properties: {status: {enum: [error]}, errorType: {type: string}, error: {type: string}}
        text/plain: {}
    Text: {description: Text for people., content: {text/plain: {}}}
    Texts:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties: {data: {type: array, items: {type: string}}}
    Query:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties: {data: {$ref: "#/components/schemas/QueryResult"}}
    Exemplars:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties:
              data:
                type: array
                items:
                  type: object
                  required: [seriesLabels, exemplars]
                  properties:
                    seriesLabels: {$ref: "#/components/schemas/Labels"}
                    exemplars:
                      type: array
                      items:
                        type: object
                        required: [labels, value, timestamp]
                        properties:
                          labels: {$ref: "#/components/schemas/Labels"}
                          value: {type: string}
                          timestamp: {type: number}
    Explanation:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties:
              data:
                type: object
                required: [reasons]
                properties:
                  reasons: {$ref: "#/components/schemas/Reasons"}
                  parts:
                    type: array
                    items:
                      type: object
                      required: [from, to, depth, kind]
                      properties:
                        from: {type: integer}
                        to: {type: integer}
                        depth: {type: integer}
                        kind: {type: string}
                        series: {type: integer}
                        samples: {type: integer}
                        seconds: {type: number}
                      additionalProperties: true
                  execution: {type: [object, "null"]}
                additionalProperties: true
    Changes:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties:
              data:
                type: array
                items:
                  type: object
                  required: [metric, kind, of, score, before, after, at, text, labels, series, expression, values]
                  properties:
                    metric: {type: string}
                    kind: {enum: [rose, fell, began, ended, relabelled]}
                    label: {type: string}
                    from: {type: string}
                    to: {type: string}
                    of: {enum: [value, rate, mean, count]}
                    score: {type: number}
                    before: {type: number}
                    after: {type: number}
                    at: {type: number}
                    text: {type: string}
                    labels: {$ref: "#/components/schemas/Labels"}
                    series: {type: integer}
                    expression: {type: string}
                    values: {type: array, items: {type: array, items: {type: [number, string]}}}
                    related: {type: array, items: {type: string}}
                    relatedCount: {type: integer}
    Preview:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties:
              data:
                type: object
                required: [interval, start, end, rules]
                properties:
                  interval: {type: number}
                  start: {type: string, format: date-time}
                  end: {type: string, format: date-time}
                  rules:
                    type: array
                    items:
                      type: object
                      required: [name, firings, firingSeconds, failedEvaluations, episodes]
                      properties:
                        name: {type: string}
                        firings: {type: integer}
                        firingSeconds: {type: number}
                        failedEvaluations: {type: integer}
                        query: {type: string}
                        reasons: {$ref: "#/components/schemas/Reasons"}
                        episodes: {type: array, items: {$ref: "#/components/schemas/Episode"}}
    Removals:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties:
              data:
                type: object
                required: [delay, announced, announcedCount, removed, deletions, deletionCount]
                properties:
                  delay: {type: string}
                  announced: {type: array, items: {$ref: "#/components/schemas/Removal"}}
                  announcedCount: {type: integer}
                  removed: {type: array, items: {$ref: "#/components/schemas/Removal"}}
                  deletions:
                    type: array
                    items:
                      type: object
                      required: [state]
                      properties: {state: {enum: [hidden, recent, erased]}}
                      additionalProperties: true
                  deletionCount: {type: integer}
    Cluster:
      description: Success.
      content:
        application/json:
          schema:
            allOf: [{$ref: "#/components/schemas/Success"}]
            required: [data]
            properties:
              data:
                type: object
                required: [mode, self]
                properties:
                  mode: {enum: [single, cluster]}
                  self:
                    type: object
                    required: [name, roles]
                    properties: {name: {type: string}, roles: {type: array, items: {type: string}}}
                    additionalProperties: true
                additionalProperties: true
  schemas:
    Success:
      description: warnings names the data that a response lacks.
      type: object
      required: [status]
      properties:
        status: {enum: [success]}
        warnings: {type: array, items: {type: string}}
        infos: {type: array, items: {type: string}}
        missingIsPermanent: {type: boolean, description: Set if a query lacks data and a retry returns none of it.}
    Labels: {type: object, additionalProperties: {type: string}}
    Sample:
      description: Seconds since 1970, and the value.
      type: array
      prefixItems: [{type: number}, {type: string}]
    Histogram:
      description: Seconds since 1970, and a native histogram. A bucket has its kind of bounds, both bounds, and its count.
      type: array
      prefixItems:
        - {type: number}
        - type: object
          required: [count, sum]
          properties: {count: {type: string}, sum: {type: string}, buckets: {type: array, items: {type: array}}}
    Vector:
      type: object
      required: [resultType, result]
      properties:
        resultType: {enum: [vector]}
        result:
          type: array
          items:
            type: object
            required: [metric]
            properties:
              metric: {$ref: "#/components/schemas/Labels"}
              value: {$ref: "#/components/schemas/Sample"}
              histogram: {$ref: "#/components/schemas/Histogram"}
        stats: {type: object}
    Matrix:
      type: object
      required: [resultType, result]
      properties:
        resultType: {enum: [matrix]}
        result:
          type: array
          items:
            type: object
            required: [metric]
            properties:
              metric: {$ref: "#/components/schemas/Labels"}
              values: {type: array, items: {$ref: "#/components/schemas/Sample"}}
              histograms: {type: array, items: {$ref: "#/components/schemas/Histogram"}}
              histogramChunks: {type: array, items: {type: string}, description: Chunks of float histograms in Base64.}
        stats: {type: object}
    Scalar:
      type: object
      required: [resultType, result]
      properties:
        resultType: {enum: [scalar, string]}
        result: {$ref: "#/components/schemas/Sample"}
        stats: {type: object}
    QueryResult:
      oneOf:
        - {$ref: "#/components/schemas/Vector"}
        - {$ref: "#/components/schemas/Matrix"}
        - {$ref: "#/components/schemas/Scalar"}
    Target:
      type: object
      required: [labels, scrapePool, scrapeUrl, globalUrl, lastError, lastScrape, lastScrapeDuration, health, scrapeInterval, scrapeTimeout]
      properties:
        discoveredLabels: {$ref: "#/components/schemas/Labels"}
        labels: {$ref: "#/components/schemas/Labels"}
        scrapePool: {type: string}
        scrapeUrl: {type: string}
        globalUrl: {type: string}
        lastError: {type: string}
        lastScrape: {type: string, format: date-time}
        lastScrapeDuration: {type: number}
        health: {enum: [up, down, unknown]}
        scrapeInterval: {type: string}
        scrapeTimeout: {type: string}
        scraper: {type: string}
        details:
          type: object
          properties:
            lastErrorKind:
              enum: [lookup, connectionRefused, unreachable, timeout, tls, proxy, connection, credentials, accessDenied, notFound,
                httpStatus, webPage, contentType, invalidLine, invalidSeries, invalidBody, limit, memory, nodeDown, other]
            lastErrorLine: {type: integer}
            lastResponse: {type: string, description: "For operators, with `--web.enable-admin-api`: the invalid line, or the start of the response."}
            coveringFor: {type: string, description: The silent scraper that owns the target.}
            refusedSamples:
              type: array
              items:
                type: object
                required: [reason, count, example]
                properties: {reason: {$ref: "#/components/schemas/RefusalReason"}, count: {type: integer}, example: {type: string}}
    RefusalReason: {enum: [duplicate, outOfOrder, tooOld, tooFarInFuture, seriesLimit, other]}
    Job:
      type: object
      required: [found, refused, refusedExamples, discoveryErrors, isDiscovering]
      properties:
        found: {type: integer, description: Targets before relabelling.}
        refused: {type: integer, description: Targets that cannot be scraped.}
        refusedExamples:
          type: array
          items: {type: object, required: [source, error], properties: {source: {type: string}, error: {type: string}}}
        discoveryErrors: {type: array, items: {type: string}}
        isDiscovering: {type: boolean}
    RuleGroup:
      type: object
      required: [name, file, rules, interval, limit, evaluationTime, lastEvaluation]
      properties:
        name: {type: string}
        file: {type: string}
        tenant: {type: string}
        rules: {type: array, items: {$ref: "#/components/schemas/Rule"}}
        interval: {type: number}
        limit: {type: integer}
        evaluationTime: {type: number}
        lastEvaluation: {type: string, format: date-time}
        sourceTenants: {type: array, items: {type: string}}
    Rule:
      type: object
      required: [type, name, query, health, evaluationTime, lastEvaluation]
      properties:
        type: {enum: [alerting, recording]}
        name: {type: string}
        query: {type: string}
        labels: {$ref: "#/components/schemas/Labels"}
        health: {enum: [ok, err, unknown]}
        lastError: {type: string}
        evaluationTime: {type: number}
        lastEvaluation: {type: string, format: date-time}
        state: {type: string}
        duration: {type: number}
        keepFiringFor: {type: number}
        annotations: {$ref: "#/components/schemas/Labels"}
        alerts: {type: [array, "null"], items: {$ref: "#/components/schemas/Alert"}}
        emptySelectors:
          type: array
          items:
            type: object
            required: [selector, since, hasMatched]
            properties:
              selector: {type: string}
              since: {type: string, format: date-time}
              hasMatched: {type: boolean}
        diagnosis:
          type: object
          required: [at, reasons]
          properties: {at: {type: string, format: date-time}, reasons: {$ref: "#/components/schemas/Reasons"}}
    Reasons:
      type: array
      items:
        type: object
        required: [kind, allIsWell, text, code, from, to, fixes]
        properties:
          kind: {type: string}
          allIsWell: {type: boolean}
          text: {type: string}
          code: {type: string}
          from: {type: integer}
          to: {type: integer}
          fixes:
            type: array
            items:
              type: object
              required: [text]
              properties: {text: {type: string}, expression: {type: string}, time: {type: number}}
    Alert:
      type: object
      required: [labels, annotations, state, value]
      properties:
        labels: {$ref: "#/components/schemas/Labels"}
        annotations: {$ref: "#/components/schemas/Labels"}
        state: {enum: [pending, firing]}
        activeAt: {type: string, format: date-time}
        keepFiringSince: {type: string, format: date-time}
        heldBecause: {type: string, description: Why the alert does not end or fire although its query says so.}
        value: {type: string}
        delivery:
          type: object
          description: The result of the last notification of a firing alert.
          required: [state]
          properties: {state: {enum: [taken, failed, dropped, noAlertmanager]}, alertmanager: {type: string}, error: {type: string}}
        tenant: {type: string}
    Episode:
      type: object
      required: [labels, startsAt, endsAt]
      properties:
        labels: {$ref: "#/components/schemas/Labels"}
        startsAt: {type: string, format: date-time}
        endsAt: {type: [string, "null"], format: date-time}
        activeAt: {type: string, format: date-time}
        annotations: {$ref: "#/components/schemas/Labels"}
        value: {type: string}
    Counts:
      type: array
      items: {type: object, required: [name, value], properties: {name: {type: string}, value: {type: integer}}}
    RankedQuery:
      type: object
      required: [query, count, maxSeconds, totalSeconds]
      properties:
        query: {type: string}
        count: {type: integer}
        maxSeconds: {type: number}
        totalSeconds: {type: number}
      additionalProperties: true
    Removal:
      type: object
      required: [block, tenant, reason, mint, maxt, bytes]
      properties:
        block: {type: string}
        tenant: {type: string}
        reason: {enum: [age, series, size]}
        mint: {type: integer}
        maxt: {type: integer}
        bytes: {type: integer}
      additionalProperties: true
