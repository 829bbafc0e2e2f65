package io.pyralog;

import static org.junit.platform.commons.support.AnnotationSupport.findAnnotatedFields;
import static org.junit.platform.commons.support.AnnotationSupport.findAnnotation;
import static org.junit.platform.commons.support.AnnotationSupport.findRepeatableAnnotations;

import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.RegisterExtension;

/**
 * Finds the cluster of a test class. JUnit and Spring both derive it from the class alone, so it does
 * not matter which runs first. A cluster ends with the JVM, because Spring caches its contexts.
 */
final class SharedClusters {
  private static final Map<List<String>, Pyralog> clusters = new HashMap<>();

  private SharedClusters() {}

  static synchronized Pyralog get(List<String> args) {
    return clusters.computeIfAbsent(args, Pyralog::launch);
  }

  /** The options of the nearest {@link PyralogTest}. */
  static Optional<List<String>> argsOf(Class<?> type) {
    return findAnnotation(type, PyralogTest.class)
        .map(SharedClusters::toArgs)
        .or(() -> outerOf(type).flatMap(SharedClusters::argsOf));
  }

  static boolean hasExtension(Class<?> type) {
    return findRepeatableAnnotations(type, ExtendWith.class).stream()
            .anyMatch(each -> List.of(each.value()).contains(PyralogExtension.class))
        || findAnnotatedFields(type, RegisterExtension.class).stream()
            .anyMatch(field -> field.getType() == PyralogExtension.class)
        || outerOf(type).filter(SharedClusters::hasExtension).isPresent();
  }

  private static Optional<Class<?>> outerOf(Class<?> type) {
    if (Modifier.isStatic(type.getModifiers())) return Optional.empty();
    return Optional.ofNullable(type.getEnclosingClass());
  }

  private static List<String> toArgs(PyralogTest test) {
    List<String> args = new ArrayList<>();
    if (test.nodes() != 1) args.add("--nodes=" + test.nodes());
    if (test.port() != 0) args.add("--port=" + test.port());
    if (!test.containerHost().isEmpty()) args.add("--container-host=" + test.containerHost());
    if (test.tls()) args.add("--tls");
    for (String each : test.topics()) args.add("--topic=" + each);
    for (String each : test.groups()) args.add("--group=" + each);
    for (String each : test.settings()) args.add("--set=" + each);
    for (String each : test.users()) args.add("--user=" + each);
    for (String each : test.acls()) args.add("--acl=" + each);
    return args;
  }
}
