# The scenario of scenario.py with RPostgreSQL, which cannot cancel.
suppressMessages(library(RPostgreSQL))

table <- Sys.getenv("TABLE")
connection <- dbConnect(PostgreSQL())
value <- function(...) dbGetQuery(connection, ...)[1, 1]
count <- function() value(Sys.getenv("COUNT"))

cat("connect", value("SELECT current_database()"), "\n")
invisible(dbExecute(connection, Sys.getenv("CREATE")))
cat("create", count(), "\n")
rows <- data.frame(id = 0:99, name = paste("it's", 0:99), price = 0:99 + 0.25, seen = "2024-01-01")
stopifnot(dbWriteTable(connection, table, rows, append = TRUE, row.names = FALSE))
cat("load", count(), "\n")
stopifnot(table %in% dbListTables(connection))
cat("list", paste(dbListFields(connection, table), collapse = ","), "\n")
cat("parameters", value(Sys.getenv("PRICE"), c("7", "it's 7")), "\n")
stopifnot(grepl("no_such_table", tryCatch(dbSendQuery(connection, Sys.getenv("MISSING")), error = conditionMessage)))
cat("error", count(), "\n")
